package testcluster

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// OpenInstances opens one instance more than can vote, with Options.Discover on loopback, and waits until all are ready.
// That takes a grace period.
func OpenInstances(t *testing.T) (voters []*quorumlock.Node, other *quorumlock.Node) {
	t.Helper()
	testenv.SkipSlow(t)
	addresses := testenv.FreeAddresses(t, quorumlock.MaxVoters+1)
	var all []*quorumlock.Node
	for _, address := range addresses {
		o := quorumlock.Options{Address: address, Dir: t.TempDir(), Logger: testenv.Logger(t)}
		o.Discover = func(context.Context) ([]string, error) { return addresses, nil }
		ignoreLoad(&o)
		n, err := quorumlock.Open(o)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, n.Close()) })
		all = append(all, n)
	}
	testenv.Eventually(t, "all are ready, and five vote", func() bool {
		voters = nil
		for _, n := range all {
			switch s := n.Status(); {
			case !s.Ready || s.Health.Level != quorumlock.HealthOK:
				return false
			case s.Client:
				other = n
			default:
				voters = append(voters, n)
			}
		}
		return len(voters) == quorumlock.MaxVoters
	})
	return voters, other
}
