package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
)

// With two of five replicas closed, the leader among them, locking goes on.
func TestTwoOfFiveDown(t *testing.T) {
	c := newCluster(t, brisk)
	leader, others := c.roles()
	other := others[0]
	held, err := c.node(others[1]).Acquire(soon(t), "held throughout")
	require.NoError(t, err)

	c.closeNodes(leader, other)
	goesOn(t, c.nodes)
	require.NoError(t, held.Err())
	_, err = c.node(c.ids()[0]).TryAcquire(soon(t), "held throughout")
	require.ErrorIs(t, err, ErrHeld)

	c.openNodes(leader, other)
	goesOn(t, c.nodes)
	require.NoError(t, held.Err())
	require.NoError(t, held.Release(soon(t)))
	settled(t, c.nodes)
}

// With three of five down, every kind of call fails by its deadline and says why,
// and nothing is granted. With them back it goes on by itself.
func TestThreeOfFiveDown(t *testing.T) {
	c := newCluster(t, brisk)
	leader, others := c.roles()
	down, up := []uint64{leader, others[0], others[1]}, others[2:]
	holds := make(map[uint64]*Hold)
	for _, id := range up {
		h, err := c.node(id).Acquire(soon(t), fmt.Sprint("held by ", id))
		require.NoError(t, err)
		holds[id] = h
	}
	token := holds[up[1]].Token()

	c.closeNodes(down...)
	c.awaitNoQuorum(up...) // what a leader is asked without a majority may be done once it has one
	var calls sync.WaitGroup
	for _, id := range up {
		for name, call := range everyCall(c.node(id), holds[id]) {
			calls.Go(func() { c.failsInTime(fmt.Sprintf("%s on %d", name, id), call) })
		}
	}
	calls.Wait()

	c.openNodes(down...)
	for _, id := range c.ids() {
		info, err := c.node(id).Describe(soon(t), "new")
		require.NoError(t, err)
		require.Empty(t, info.Holders)
		require.Equal(t, token, c.node(id).Status().Groups[0].Token, "something was granted")
	}
	for _, id := range up {
		// Its release went on in the background.
		h, err := c.node(leader).Acquire(soon(t), fmt.Sprint("held by ", id))
		require.NoError(t, err)
		require.NoError(t, h.Release(soon(t)))
	}
	goesOn(t, c.nodes)
	settled(t, c.nodes)
}

// everyCall is every kind of call that asks the cluster.
func everyCall(n *Node, h *Hold) map[string]func(ctx context.Context) error {
	return map[string]func(ctx context.Context) error{
		"Acquire":    func(ctx context.Context) error { _, err := n.Acquire(ctx, "new"); return err },
		"TryAcquire": func(ctx context.Context) error { _, err := n.TryAcquire(ctx, "new"); return err },
		"Do": func(ctx context.Context) error {
			return n.Do(ctx, "new", func(context.Context, fencing.Token) error { panic("it was granted") })
		},
		"OpenSession": func(ctx context.Context) error { _, err := n.OpenSession(ctx); return err },
		"Describe":    func(ctx context.Context) error { _, err := n.Describe(ctx, "new"); return err },
		"List":        func(ctx context.Context) error { _, err := listOf(n, ctx, ""); return err },
		"Validate and Release": func(ctx context.Context) error {
			if err := h.Validate(ctx); err == nil {
				return err
			}
			return h.Release(ctx)
		},
	}
}

func (c *cluster) failsInTime(name string, call func(ctx context.Context) error) {
	err := call(shortly(c.t, time.Second)) // TestEveryCallEndsAtItsDeadline checks the moment
	for _, want := range []error{ErrNoQuorum, context.DeadlineExceeded} {
		if err == nil || !errors.Is(err, want) {
			c.t.Errorf("%s: %v, want %v", name, err, want)
		}
	}
}

func TestEveryCallEndsAtItsDeadline(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim, nodes map[uint64]*Node) {
		const limit = 500 * time.Millisecond
		calls := everyCall(nodes[1], acquired(t, nodes[1], "held"))
		s.Cut(3, 4, 5)
		for name, call := range calls {
			start, want := time.Now(), limit
			if name == "Validate and Release" { // Release gets an election timeout if its ctx has ended
				want += DefaultElectionTimeout
			}
			require.ErrorIs(t, call(canceled(t, limit)), ErrNoQuorum, name)
			require.Equal(t, want, time.Since(start), name)
		}
	})
}

// A holder that is cut off with a minority loses its hold by its own clock before
// the majority grants it to the next.
func TestMinorityHolderLosesFirst(t *testing.T) {
	for _, leads := range []bool{false, true} {
		t.Run(fmt.Sprintf("leads %v", leads), func(t *testing.T) {
			if !leads {
				skipSlow(t)
			}
			c := newCluster(t, brisk)
			ctx := soon(t)
			leader, others := c.roles()
			minority, majority := others[:2], others[3]
			if leads {
				minority = []uint64{leader, others[0]}
			}
			var hold *Hold
			err := ErrSessionExpired
			for errors.Is(err, ErrSessionExpired) { // so short a session may end while the machine stands still
				var s *Session
				if s, err = c.node(minority[0]).OpenSession(ctx, TTL(1500*time.Millisecond)); err == nil {
					hold, err = s.Acquire(ctx, "job")
				}
			}
			require.NoError(t, err)

			clock := XTrust(XOptions(c.node(majority))) // one for all processes of a machine
			cut := clock()
			for _, in := range minority {
				for _, out := range c.ids() {
					if out != minority[0] && out != minority[1] {
						c.faults.Cut(in, out)
					}
				}
			}
			next, err := c.node(majority).Acquire(ctx, "job")
			granted := clock()
			require.Error(t, hold.Err())
			require.NoError(t, err)
			<-hold.Done()
			lost := XTrustedUntil(hold.Session()) // a timer may tell it late, and who asks knows
			t.Logf("lost after %v, granted to the next after %v", lost-cut, granted-cut)
			require.Less(t, lost, granted)
			require.Greater(t, next.Token(), hold.Token())
			require.ErrorIs(t, hold.Err(), ErrLost)
			require.ErrorIs(t, hold.Err(), ErrNoQuorum)

			c.awaitNoQuorum(minority...)
			_, err = c.node(minority[1]).TryAcquire(shortly(t, 100*time.Millisecond), "other")
			require.ErrorIs(t, err, ErrNoQuorum)

			c.faults.Heal()
			require.ErrorIs(t, hold.Release(ctx), ErrLost)
			require.NoError(t, next.Validate(ctx))
			require.NoError(t, next.Release(ctx))
			goesOn(t, c.nodes)
			settled(t, c.nodes)
		})
	}
}
