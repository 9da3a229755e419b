package clustertest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

// The same on the real engine: all directories are lost, and the cluster is bootstrapped anew.
func TestBootstrappedAnewWithEmptyDirectories(t *testing.T) {
	var store fencing.MemGuard
	var former fencing.Token
	for range 2 {
		c := testcluster.Open(t, simtest.Brisk)
		h, err := c.Node(2).Acquire(simtest.Soon(t), "invoice")
		require.NoError(t, err)
		require.NoError(t, store.Admit(t.Context(), "invoice", h.Token()))
		if former != 0 {
			require.ErrorIs(t, store.Admit(t.Context(), "invoice", former), fencing.ErrStale)
		}
		former = h.Token()
		c.CloseNodes(c.IDs()...)
	}
}
