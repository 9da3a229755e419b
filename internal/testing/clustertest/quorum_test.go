package clustertest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// With two of five replicas closed, the leader among them, locking goes on.
func TestTwoOfFiveDown(t *testing.T) {
	c := testcluster.Open(t, simtest.Brisk)
	leader, others := c.Roles()
	other := others[0]
	held, err := c.Node(others[1]).Acquire(simtest.Soon(t), "held throughout")
	require.NoError(t, err)

	c.CloseNodes(leader, other)
	simtest.GoesOn(t, c.Nodes)
	require.NoError(t, held.Err())
	_, err = c.Node(c.IDs()[0]).TryAcquire(simtest.Soon(t), "held throughout")
	require.ErrorIs(t, err, quorumlock.ErrHeld)

	c.OpenNodes(leader, other)
	simtest.GoesOn(t, c.Nodes)
	require.NoError(t, held.Err())
	require.NoError(t, held.Release(simtest.Soon(t)))
	simtest.Settled(t, c.Nodes)
}

// With three of five down, every kind of call fails by its deadline and says why,
// and nothing is granted. With them back it goes on by itself.
//
// In hazelcast/hazelcast#20319, a cluster never recovered once fewer than two members were left.
func TestThreeOfFiveDown(t *testing.T) {
	c := testcluster.Open(t, simtest.Brisk)
	leader, others := c.Roles()
	down, up := []uint64{leader, others[0], others[1]}, others[2:]
	holds := make(map[uint64]*quorumlock.Hold)
	for _, id := range up {
		h, err := c.Node(id).Acquire(simtest.Soon(t), fmt.Sprint("held by ", id))
		require.NoError(t, err)
		holds[id] = h
	}
	token := holds[up[1]].Token()

	c.CloseNodes(down...)
	c.AwaitNoQuorum(up...) // what a leader is asked without a majority may be done once it has one
	var calls sync.WaitGroup
	for _, id := range up {
		for name, call := range simtest.EveryCall(c.Node(id), holds[id]) {
			calls.Go(func() { failsInTime(c, fmt.Sprintf("%s on %d", name, id), call) })
		}
	}
	calls.Wait()

	c.OpenNodes(down...)
	for _, id := range c.IDs() {
		info, err := c.Node(id).Describe(simtest.Soon(t), "new")
		require.NoError(t, err)
		require.Empty(t, info.Holders)
		require.Equal(t, token, c.Node(id).Status().Groups[0].Token, "something was granted")
	}
	for _, id := range up {
		// Its release went on in the background.
		h, err := c.Node(leader).Acquire(simtest.Soon(t), fmt.Sprint("held by ", id))
		require.NoError(t, err)
		require.NoError(t, h.Release(simtest.Soon(t)))
	}
	simtest.GoesOn(t, c.Nodes)
	simtest.Settled(t, c.Nodes)
}

func failsInTime(c *testcluster.Fixed, name string, call func(ctx context.Context) error) {
	err := call(testenv.Shortly(c.T, time.Second)) // TestEveryCallEndsAtItsDeadline checks the moment
	for _, want := range []error{quorumlock.ErrNoQuorum, context.DeadlineExceeded} {
		if err == nil || !errors.Is(err, want) {
			c.T.Errorf("%s: %v, want %v", name, err, want)
		}
	}
}
