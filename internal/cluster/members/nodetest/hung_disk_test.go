package members_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// AddReplica writes the new address to the peer store.
func TestAddReplicaObeysItsDeadlineWhileTheDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, disk := testcluster.New(t, testcluster.Members(1)), lab.NewFailingDisk(lab.MachineDisk)
		n := c.Nodes[0]
		probe.Overrides(&n.Options).Platform.Disk = disk
		c.Up().Settle()
		const hangFor, limit = time.Minute, 5 * time.Second
		time.AfterFunc(hangFor, disk.HangSyncs())

		address, start := c.NewAddress(), time.Now()
		err := n.Admin().AddReplica(testenv.Within(t, limit), 2, address)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, quorumlock.ErrUnfinished)
		require.Positive(t, n.PeerStore().PendingWrite())
		require.Contains(t, n.Status().Health.Summary, "stalled")
		require.Equal(t, limit, time.Since(start))

		time.Sleep(hangFor)
		require.NoError(t, n.Admin().AddReplica(testenv.Within(t, limit), 2, address))
	})
}
