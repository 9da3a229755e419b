package discovery

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRefusedDialerIsNamedOnlyIfAloneOnItsHost(t *testing.T) {
	runInBubble(t, "two instances on one host", func(t *testing.T, f *fixture) {
		host := netip.MustParseAddrPort(addr(3)).Addr()
		neighbor := netip.AddrPortFrom(host, 9999).String()
		in := f.open(1)
		in.recordAnswer(append(addrs(1, 2, 3), neighbor), nil, in.Uptime())

		in.mu.Lock()
		defer in.mu.Unlock()
		require.Equal(t, addr(2), in.nameOfDialerLocked(addr(2)))
		require.Equal(t, "a process at "+host.String(), in.nameOfDialerLocked(addr(3)))
	})
}
