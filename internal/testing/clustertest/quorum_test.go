package clustertest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// With two of five replicas closed, the leader among them, locking goes on.
func TestTwoOfFiveDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
		leader, others := c.RoleIDs()
		other := others[0]
		held, err := c.Replica(others[1]).Acquire(simtest.Soon(t), "held throughout")
		require.NoError(t, err)

		c.StopReplicas(leader, other)
		simtest.GoesOn(t, c.ByID())
		require.NoError(t, held.Err())
		_, err = c.Replica(c.IDs()[0]).TryAcquire(simtest.Soon(t), "held throughout")
		require.ErrorIs(t, err, quorumlock.ErrHeld)

		c.StartReplicas(leader, other)
		simtest.GoesOn(t, c.ByID())
		require.NoError(t, held.Err())
		require.NoError(t, held.Release(simtest.Soon(t)))
		simtest.Settled(t, c.ByID())
	})
}

// With three of five down, every kind of call fails by its deadline and says why,
// and nothing is granted. With them back it goes on by itself.
//
// In hazelcast/hazelcast#20319, a cluster never recovered once fewer than two members were left.
func TestThreeOfFiveDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
		leader, others := c.RoleIDs()
		down, up := []uint64{leader, others[0], others[1]}, others[2:]
		holds := make(map[uint64]*quorumlock.Hold)
		for _, id := range up {
			h, err := c.Replica(id).Acquire(simtest.Soon(t), fmt.Sprint("held by ", id))
			require.NoError(t, err)
			holds[id] = h
		}
		token := holds[up[1]].Token()

		c.StopReplicas(down...)
		c.AwaitNoQuorum(up...) // what a leader is asked without a majority may be done once it has one
		var calls sync.WaitGroup
		for _, id := range up {
			for name, call := range simtest.EveryCall(c.Replica(id).Node, holds[id]) {
				calls.Go(func() { failsInTime(c, fmt.Sprintf("%s on %d", name, id), call) })
			}
		}
		calls.Wait()

		c.StartReplicas(down...)
		for _, id := range c.IDs() {
			info, err := c.Replica(id).Describe(simtest.Soon(t), "new")
			require.NoError(t, err)
			require.Empty(t, info.Holders)
			require.Equal(t, token, c.Replica(id).Status().Groups[0].Token, "something was granted")
		}
		for _, id := range up {
			// Its release went on in the background.
			h, err := c.Replica(leader).Acquire(simtest.Soon(t), fmt.Sprint("held by ", id))
			require.NoError(t, err)
			require.NoError(t, h.Release(simtest.Soon(t)))
		}
		simtest.GoesOn(t, c.ByID())
		simtest.Settled(t, c.ByID())
	})
}

func failsInTime(c *testcluster.Cluster, name string, call func(ctx context.Context) error) {
	err := call(testenv.Shortly(c.T, time.Second)) // TestEveryCallEndsAtItsDeadline checks the moment
	for _, want := range []error{quorumlock.ErrNoQuorum, context.DeadlineExceeded} {
		if err == nil || !errors.Is(err, want) {
			c.T.Errorf("%s: %v, want %v", name, err, want)
		}
	}
}
