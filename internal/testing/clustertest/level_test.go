package clustertest

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// One that was down while the level was raised and the log was cut is sent a snapshot that
// it does not know. It stops as one that meets an entry does, its process lives, and as a
// new version it goes on from there.
func TestOldReplicaIsSentANewerSnapshot(t *testing.T) {
	c := testcluster.Open(t, simtest.Brisk, testcluster.SnapshotEvery(30))
	c.CloseNodes(5)
	for range 40 {
		simtest.GoesOn(t, c.Nodes)
	}
	o := c.Options[5]
	probe.Tune(&o, 3, 30)
	old, err := quorumlock.Open(o)
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	defer cancel()
	require.ErrorIs(t, old.Ready(ctx), quorumlock.ErrFormat)
	require.ErrorContains(t, old.Ready(ctx), ", and this version supports at most 3")
	simtest.GoesOn(t, c.Nodes)
	require.NoError(t, old.Close())
	c.OpenNodes(5)
	simtest.GoesOn(t, c.Nodes)
	simtest.Settled(t, c.Nodes)
}
