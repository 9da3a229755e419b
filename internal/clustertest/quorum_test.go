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
	"github.com/quorumlock/quorumlock/internal/probe"
	"github.com/quorumlock/quorumlock/internal/simtest"
	"github.com/quorumlock/quorumlock/internal/testcluster"
	"github.com/quorumlock/quorumlock/internal/testenv"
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

func failsInTime(c *testcluster.Cluster, name string, call func(ctx context.Context) error) {
	err := call(testenv.Shortly(c.T, time.Second)) // TestEveryCallEndsAtItsDeadline checks the moment
	for _, want := range []error{quorumlock.ErrNoQuorum, context.DeadlineExceeded} {
		if err == nil || !errors.Is(err, want) {
			c.T.Errorf("%s: %v, want %v", name, err, want)
		}
	}
}

// A holder that is cut off with a minority loses its hold by its own clock before
// the majority grants it to the next.
func TestMinorityHolderLosesFirst(t *testing.T) {
	for _, leads := range []bool{false, true} {
		t.Run(fmt.Sprintf("leads %v", leads), func(t *testing.T) {
			if !leads {
				testenv.SkipSlow(t)
			}
			c := testcluster.Open(t, simtest.Brisk)
			ctx := simtest.Soon(t)
			leader, others := c.Roles()
			minority, majority := others[:2], others[3]
			if leads {
				minority = []uint64{leader, others[0]}
			}
			var hold *quorumlock.Hold
			err := quorumlock.ErrSessionExpired
			for errors.Is(err, quorumlock.ErrSessionExpired) { // so short a session may end while the machine stands still
				var s *quorumlock.Session
				if s, err = c.Node(minority[0]).OpenSession(ctx, quorumlock.TTL(1500*time.Millisecond)); err == nil {
					hold, err = s.Acquire(ctx, "job")
				}
			}
			require.NoError(t, err)

			clock := probe.Options(c.Node(majority)).Trust // one for all processes of a machine
			cut := clock()
			for _, in := range minority {
				for _, out := range c.IDs() {
					if out != minority[0] && out != minority[1] {
						c.Faults.Cut(in, out)
					}
				}
			}
			next, err := c.Node(majority).Acquire(ctx, "job")
			granted := clock()
			require.Error(t, hold.Err())
			require.NoError(t, err)
			<-hold.Done()
			lost := probe.TrustedUntil(hold.Session()) // a timer may tell it late, and who asks knows
			t.Logf("lost after %v, granted to the next after %v", lost-cut, granted-cut)
			require.Less(t, lost, granted)
			require.Greater(t, next.Token(), hold.Token())
			require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
			require.ErrorIs(t, hold.Err(), quorumlock.ErrNoQuorum)

			c.AwaitNoQuorum(minority...)
			_, err = c.Node(minority[1]).TryAcquire(testenv.Shortly(t, 100*time.Millisecond), "other")
			require.ErrorIs(t, err, quorumlock.ErrNoQuorum)

			c.Faults.Heal()
			require.ErrorIs(t, hold.Release(ctx), quorumlock.ErrLost)
			require.NoError(t, next.Validate(ctx))
			require.NoError(t, next.Release(ctx))
			simtest.GoesOn(t, c.Nodes)
			simtest.Settled(t, c.Nodes)
		})
	}
}
