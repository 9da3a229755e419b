package status

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRefusedDialerIsNamedOnlyIfAloneOnItsHost(t *testing.T) {
	host := netip.MustParseAddrPort(addr(3)).Addr()
	neighbor := netip.AddrPortFrom(host, 9999).String()
	v := viewOf(append(addrs(1, 2, 3), neighbor))
	require.Equal(t, addr(2), v.nameOfDialer(addr(2)))
	require.Equal(t, "a process at "+host.String(), v.nameOfDialer(addr(3)))
}
