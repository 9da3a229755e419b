package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// openUnanswered starts a client's first fast call, and returns once the owner has granted it. The answer is lost.
func openUnanswered(t *testing.T, c *simtest.WatchedClient, owner *quorumlock.Node) (<-chan simtest.Outcome, quorumlock.Holder) {
	name := simtest.NameInSlot(0, 0)
	simtest.Acquired(t, owner, simtest.NameInSlot(0, 1)) // so that the slot has an owner
	synctest.Wait()
	c.Way.SetFaults(lab.Faults{Drop: [2]bool{false, true}})
	call := simtest.InBackground(func() (*quorumlock.Hold, error) { return c.Acquire(t.Context(), name) })
	simtest.Elapse(100 * time.Millisecond)
	info, err := owner.Describe(simtest.Soon(t), name)
	require.NoError(t, err)
	require.Len(t, info.Holders, 1)
	return call, info.Holders[0]
}

func TestUnansweredOpen(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(t *testing.T, owner *quorumlock.Node)
		repeated  bool
	}{
		"same owner": {func(*testing.T, *quorumlock.Node) {}, false},
		"handover":   {func(t *testing.T, owner *quorumlock.Node) { require.NoError(t, owner.Shutdown(simtest.Soon(t))) }, false},
		"lost table": {func(t *testing.T, owner *quorumlock.Node) { require.NoError(t, owner.Close()) }, true},
		"forgotten":  {func(*testing.T, *quorumlock.Node) { simtest.Elapse(2 * quorumlock.DefaultSessionTTL) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, order []uint64) {
				n := simtest.WatchClient(t, l, nil, order[4])
				defer n.Close()
				call, first := openUnanswered(t, n, l.Node(order[0]))
				n.Way.SetReachable()
				n.Way.Cut()
				c.meanwhile(t, l.Node(order[0]))
				n.Way.SetFaults(lab.Faults{})
				n.Way.SetReachable(order[4])

				got := <-call
				require.NoError(t, got.Err)
				require.Equal(t, c.repeated, got.Hold.Token() > first.Token)
				require.Equal(t, c.repeated, got.Hold.Session().ID() != first.Session)
				require.NoError(t, got.Hold.Validate(simtest.Soon(t)))
				require.NoError(t, got.Hold.Release(simtest.Soon(t)))
				_, err := l.Node(order[4]).TryAcquire(simtest.Soon(t), simtest.NameInSlot(0, 0))
				require.NoError(t, err)
			})
		})
	}
}

func TestDeniedOpenFailsOnlyItsCall(t *testing.T) {
	withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, order []uint64) {
		var denied atomic.Bool
		l.Caller.Authorize = func(_ context.Context, verb, _ string) error {
			if verb == link.VerbConnect && denied.Load() {
				return errors.New("not now")
			}
			return nil
		}
		c := simtest.WatchClient(t, l, nil, order[4])
		defer c.Close()
		denied.Store(true)
		_, err := c.Acquire(simtest.Soon(t), simtest.NameInSlot(0, 0))
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		denied.Store(false)
		synctest.Wait()
		simtest.Acquired(t, c.Node, simtest.NameInSlot(0, 0))
	})
}

func denyAcquires(_ context.Context, verb, name string) error {
	if verb == link.VerbAcquire && name != simtest.NameInSlot(0, 0) {
		return errors.New("no")
	}
	return nil
}

func TestRejectedFirstAcquireNeedsNoHandshake(t *testing.T) {
	withPeerTap(t, func(t *testing.T, l *simtest.Links, _ *peerTap, order []uint64) {
		var connects atomic.Int32
		l.Caller.Authorize = func(ctx context.Context, verb, name string) error {
			if verb == link.VerbConnect {
				connects.Add(1)
			}
			return denyAcquires(ctx, verb, name)
		}
		c := simtest.WatchClient(t, l, nil, order[4])
		defer c.Close()
		_, err := c.TryAcquire(simtest.Soon(t), simtest.NameInSlot(0, 1))
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		require.Equal(t, 2, int(connects.Load()))
	})
}

func TestSlowOpenLeavesEnoughOfTheFirstLease(t *testing.T) {
	const election = 500 * time.Millisecond
	for wait := 1040 * time.Millisecond; wait <= 1340*time.Millisecond; wait += 50 * time.Millisecond {
		simtest.RunWithAddressBook(t, fmt.Sprint(wait), func(t *testing.T, b *simtest.AddressBook) {
			l := simtest.NewLinks(b.Cluster(func(o *quorumlock.Options) { o.ElectionTimeout = election }))
			defer l.Cut()
			var slow atomic.Bool
			l.Caller.Authorize = func(_ context.Context, verb, _ string) error {
				if verb == link.VerbConnect && slow.Swap(false) {
					<-time.After(wait)
				}
				return nil
			}
			simtest.Acquired(t, l.Node(1), simtest.NameInSlot(0, 1))
			c, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{}, l.Dial)
			require.NoError(t, err)
			defer c.Close()
			l.Way.SetFaults(simtest.Slow(40 * time.Millisecond))
			slow.Store(true)
			h := simtest.Acquired(t, c, simtest.NameInSlot(0, 0))
			simtest.Elapse(time.Second)
			require.NoError(t, h.Err())
		})
	}
}

func TestShutdownAfterAnUnansweredOpen(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		order := simtest.SlotOrder(l.Node(1))
		c := simtest.WatchClient(t, l, nil, order[4])
		defer c.Close()
		simtest.Acquired(t, l.Node(order[0]), simtest.NameInSlot(0, 1))
		synctest.Wait()
		require.NoError(t, l.Node(order[0]).Close())
		_, err := c.Acquire(testenv.Within(t, 200*time.Millisecond), simtest.NameInSlot(0, 0))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		began := time.Now()
		require.NoError(t, c.Shutdown(testenv.Within(t, 2*time.Second)))
		require.LessOrEqual(t, time.Since(began), quorumlock.DefaultElectionTimeout*11/10)
	})
}

func TestUnansweredOpenTriesAnotherRelay(t *testing.T) {
	withPeerTap(t, func(t *testing.T, l *simtest.Links, tap *peerTap, order []uint64) {
		simtest.Acquired(t, l.Node(order[0]), simtest.NameInSlot(0, 1))
		c := simtest.WatchClient(t, l, nil, order[4], order[0])
		defer c.Close()
		began := time.Now()
		tap.stalledUntil.Store(began.Add(8 * time.Second).UnixNano())
		defer simtest.Elapse(9 * time.Second)
		simtest.Acquired(t, c.Node, simtest.NameInSlot(0, 0))
		require.Less(t, time.Since(began), 3*time.Second)
	})
}
