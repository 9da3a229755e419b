package discovery_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestInstanceRestoresABackupOfPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers, ctx := testcluster.New(t, testcluster.Peers(3)).Up(), testenv.Within(t, time.Hour)
		source := peers.Nodes[0]
		token := source.Hold("delayed", quorumlock.LockDelay(time.Minute)).Token()
		won, err := source.ClaimTick(ctx, "job", 7)
		require.True(t, won, err)
		backup, _ := simtest.BackupOf(t, source.Node)
		peers.Kill(peers.Running()...)
		stoppedAt := time.Now()

		in := testcluster.New(t, testcluster.Discover(1), func(o *quorumlock.Options) { o.Restore = testenv.InFile(t, backup) }).Up().Nodes[0]
		won, err = in.ClaimTick(ctx, "job", 7)
		require.NoError(t, err)
		require.False(t, won)
		next, err := in.Acquire(ctx, "delayed")
		require.NoError(t, err)
		require.Greater(t, next.Token(), token)
		require.Greater(t, time.Since(stoppedAt), time.Minute)
	})
}
