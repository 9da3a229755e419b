package discovery

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func lookupIn(records map[string]string) lookupFunc {
	return func(_ context.Context, host string) (ips []netip.Addr, _ error) {
		for ip := range strings.FieldsSeq(records[host]) {
			ips = append(ips, netip.MustParseAddr(ip))
		}
		return ips, nil
	}
}

// The instance is listed as "own", and its machine has 10.0.0.1 and 10.0.1.1.
func TestOwnNameIsChecked(t *testing.T) {
	const shared, loopback = "resolves to this machine and to others", `where other:7000 cannot reach it: set Listen to ":7000"`
	for name, c := range map[string]struct{ own, inDNS, other, listen, want string }{
		"two interfaces":               {own: "10.0.0.1 10.0.1.1"},
		"both of Debian's entries":     {own: "127.0.0.1 127.0.1.1"},
		"behind NAT":                   {own: "192.0.2.1"},
		"a service":                    {own: "10.0.0.1 10.0.0.2", want: shared},
		"a service on loopback":        {own: "127.0.1.1 127.0.1.2", want: shared},
		"a service and a hostname":     {own: "10.0.0.1", inDNS: "10.0.0.1 10.0.0.2", want: shared},
		"loopback beside a machine":    {own: "127.0.1.1", other: "10.0.0.2", want: loopback},
		"loopback with Listen":         {own: "127.0.1.1", other: "10.0.0.2", listen: ":7000"},
		"loopback on a shared machine": {own: "127.0.1.1", other: "10.0.0.1"},
	} {
		t.Run(name, func(t *testing.T) {
			r := resolver{
				ctx: t.Context(), timeout: time.Minute, listen: c.listen,
				lookup:          lookupIn(map[string]string{"own": c.own, "other": c.other}),
				lookupInstances: lookupIn(map[string]string{"own": c.inDNS}),
				interfaceAddrs: func() ([]net.Addr, error) {
					mask := net.CIDRMask(24, 32)
					return []net.Addr{&net.IPNet{IP: net.IP{10, 0, 0, 1}, Mask: mask}, &net.IPNet{IP: net.IP{10, 0, 1, 1}, Mask: mask}}, nil
				},
			}
			listed := []string{"own:7000"}
			if c.other != "" {
				listed = append(listed, "other:7000")
			}
			if err := r.checkOwnName(listed[0], listed, nil /* last */); c.want == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.want)
				r.lookup = lookupIn(nil)
				require.Equal(t, err, r.checkOwnName(listed[0], listed, err), "while lookups fail")
			}
		})
	}
}

func TestOwnNameHasSeveralHostsEntries(t *testing.T) {
	for _, entries := range []string{"127.0.0.1 127.0.1.1", "127.0.0.1 127.0.0.2", "127.0.1.1 192.0.2.1"} {
		t.Run(entries, func(t *testing.T) {
			r := resolver{
				ctx: t.Context(), timeout: time.Minute,
				lookup:         lookupIn(map[string]string{"own": entries, "other": "192.0.2.2"}),
				interfaceAddrs: func() ([]net.Addr, error) { return nil, nil },
			}
			local, err := r.localAddresses([]string{"other:7000", "own:7000"})
			require.NoError(t, err)
			require.Equal(t, []string{"own:7000"}, local)
		})
	}
}
