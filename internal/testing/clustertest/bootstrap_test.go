package clustertest

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

// Tokens grow although all directories are lost, and the cluster is bootstrapped anew.
func TestBootstrappedAnewWithEmptyDirectories(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var store fencing.MemGuard
		var former fencing.Token
		for range 2 {
			c := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
			h, err := c.Replica(2).Acquire(simtest.Soon(t), "invoice")
			require.NoError(t, err)
			require.NoError(t, store.Admit(t.Context(), "invoice", h.Token()))
			if former != 0 {
				require.ErrorIs(t, store.Admit(t.Context(), "invoice", former), fencing.ErrStale)
			}
			former = h.Token()
			c.StopReplicas(c.IDs()...)
		}
	})
}
