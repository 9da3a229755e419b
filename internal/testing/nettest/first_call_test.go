package nettest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A call for a fast name waits until the cluster is ready, however long that takes.
func TestFirstFastCallOfAReplicaThatWaitedForItsPeers(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(3))
		first := c.Nodes[0]
		first.Start()
		ctx, acquired := testenv.Within(t, 2*time.Minute), make(chan error, 1)
		go func() {
			_, err := first.Acquire(ctx, quorumlock.FastPrefix+"name")
			acquired <- err
		}()
		time.Sleep(15 * election)
		c.Nodes[1].Start()
		c.Nodes[2].Start()
		require.NoError(t, <-acquired)
	})
}
