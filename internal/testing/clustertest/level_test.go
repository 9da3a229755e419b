package clustertest

import (
	"testing"
	"testing/synctest"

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
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk, testcluster.SnapshotEvery(30)).Up()
		c.StopReplicas(5)
		for range 40 {
			simtest.GoesOn(t, c.ByID())
		}
		o := c.Replica(5).Options
		probe.Tune(&o, 3, 30)
		old, err := c.Open(o)
		require.NoError(t, err)
		ctx := testenv.Within(t, testenv.Patience)
		require.ErrorIs(t, old.Ready(ctx), quorumlock.ErrFormat)
		require.ErrorContains(t, old.Ready(ctx), ", and this version supports at most 3")
		simtest.GoesOn(t, c.ByID())
		require.NoError(t, old.Close())
		c.StartReplicas(5)
		simtest.GoesOn(t, c.ByID())
		simtest.Settled(t, c.ByID())
	})
}
