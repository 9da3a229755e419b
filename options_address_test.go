package quorumlock

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/peer"
)

// One address in several spellings is one.
func TestOneAddressInSeveralSpellings(t *testing.T) {
	for _, same := range [][]string{
		{"App-1.Internal:7000", "app-1.internal:7000", "app-1.internal.:7000"},
		{"[::1]:7000", "[0:0:0:0:0:0:0:1]:7000", "[0000::0001]:7000"},
		{"127.0.0.1:7000", "localhost:7000", "[::ffff:127.0.0.1]:7000", "LocalHost.:7000"},
		{"[FE80::1%eth0]:7000", "[fe80::1%eth0]:7000"},
	} {
		for _, one := range same {
			for _, other := range same {
				require.True(t, peer.SameAddress(one, other), "%s, %s", one, other)
				o := good()
				o.Members[1], o.Members[3] = one, other
				_, err := o.complete()
				require.ErrorIs(t, err, ErrOptions)
				require.ErrorContains(t, err, "Members[1] and Members[3] have the same address")
				o = good()
				o.Address, o.Members[2], o.Members[3] = one, other, "z:1"
				_, err = o.complete()
				require.NoError(t, err, "both are its own")
				o.Contacts = map[uint64]string{7: other}
				_, err = o.complete()
				require.ErrorContains(t, err, "Contacts[7]")
			}
		}
	}
	for _, other := range []string{"a:7001", "b:7000", "a.b:7000"} {
		require.False(t, peer.SameAddress("a:7000", other))
	}
}
