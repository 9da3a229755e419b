package members

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// No replica is added at the address of another one, however that is spelled.
func TestAddressOfAMemberInSeveralSpellings(t *testing.T) {
	for _, same := range [][]string{
		{"App-1.Internal:7000", "app-1.internal:7000", "app-1.internal.:7000"},
		{"[::1]:7000", "[0:0:0:0:0:0:0:1]:7000", "[0000::0001]:7000"},
		{"127.0.0.1:7000", "localhost:7000", "[::ffff:127.0.0.1]:7000", "LocalHost.:7000"},
		{"[FE80::1%eth0]:7000", "[fe80::1%eth0]:7000"},
	} {
		for _, one := range same {
			for _, other := range same {
				m := raft.Membership{Members: []raft.Member{{ID: 1, Address: one}}}
				require.ErrorIs(t, checkAddToGroup(m, 2, other), errs.ErrMember)
				require.NoError(t, checkAddToGroup(m, 1, other))
			}
		}
	}
}
