package nettest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

// A new cluster raises its feature level up to an election timeout after its replicas become ready. A replica that has
// waited long for the others must allow for that too.
func TestFirstFastCallOfAReplicaThatWaitedForItsPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "members", 3).byMembers()
		first := c.replicas[0]
		first.start()
		ctx, acquired := first.within(2*time.Minute), make(chan error, 1)
		go func() {
			_, err := first.Acquire(ctx, quorumlock.FastPrefix+"name")
			acquired <- err
		}()
		time.Sleep(15 * election)
		c.replicas[1].start()
		c.replicas[2].start()
		require.NoError(t, <-acquired)
	})
}
