package client_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func holdInEachSlot(t *testing.T, n *quorumlock.Node) (holds []*quorumlock.Hold) {
	for slot := range shard.Slots {
		h, err := n.Acquire(simtest.Soon(t), simtest.NameInSlot(slot, 0))
		require.NoError(t, err)
		holds = append(holds, h)
	}
	return holds
}

func releaseAll(t *testing.T, holds []*quorumlock.Hold) {
	for _, h := range holds {
		require.NoError(t, h.Release(simtest.Soon(t)))
	}
}

// A client that cannot reach the owner itself is relayed, and keeps its hold.
func TestFastLinkIsRelayedWhenTheDirectWayFails(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		order := simtest.SlotOrder(l.Node(1))
		client := simtest.WatchClient(t, l, nil, order[4], order[3], order[2], order[1], order[0])
		defer client.Close()
		h, err := client.Acquire(simtest.Soon(t), "fast/job")
		require.NoError(t, err)
		makeBusy(t, client.Node)
		l.SetPaused(order[0], true)
		defer l.SetPaused(order[0], false)
		require.Positive(t, simtest.LeastRemaining([]*quorumlock.Hold{h}, 6*quorumlock.DefaultSessionTTL))
		require.NoError(t, h.Release(simtest.Soon(t)))
	})
}

// The enrollment, the session, its renewal and the acquire share a frame.
func TestFirstFastAcquireTakesOneRoundTrip(t *testing.T) {
	const trip = 50 * time.Millisecond
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		simtest.Acquired(t, l.Node(1), simtest.NameInSlot(0, 1)) // so that the slot has an owner
		client := simtest.WatchClient(t, l, nil, 1, 2, 3, 4, 5)
		defer client.Close()
		simtest.Acquired(t, client.Node, "strict")
		client.Way.SetFaults(simtest.Slow(trip))
		began := time.Now()
		simtest.Acquired(t, client.Node, simtest.NameInSlot(0, 0))
		require.Equal(t, trip, time.Since(began))
		require.EqualValues(t, 1, client.Dials.Load())
		client.Way.SetFaults(lab.Faults{})
	})
}

// While slots have no owner, thousands of clients wait for them. Their attempts must not cost a connection each.
func TestClientDialsRarelyForASlotWithoutAnOwner(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		order := simtest.SlotOrder(l.Node(1))
		client := simtest.WatchClient(t, l, nil, order[4], order[3], order[2], order[1])
		defer client.Close()
		simtest.Acquired(t, l.Node(order[1]), simtest.NameInSlot(0, 1))
		require.NoError(t, l.Node(order[0]).Close())
		began, before := time.Now(), client.Dials.Load()
		simtest.Acquired(t, client.Node, simtest.NameInSlot(0, 0))
		require.LessOrEqual(t, client.Dials.Load()-before, int32(time.Since(began)/quorumlock.DefaultElectionTimeout)+1)
	})
}

func TestDormantClientSendsNothing(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		client := simtest.WatchClient(t, l, nil, 1, 2, 3, 4, 5)
		defer client.Close()
		before := holdInEachSlot(t, client.Node)
		releaseAll(t, before)
		simtest.Elapse(quorumlock.DefaultElectionTimeout)
		sent, dials := client.ToSlots.Load(), client.Dials.Load()
		simtest.Elapse(5 * quorumlock.DefaultSessionTTL)
		require.Equal(t, sent, client.ToSlots.Load())

		holds := holdInEachSlot(t, client.Node)
		require.Equal(t, sent+shard.Slots, client.ToSlots.Load(), "one round trip for each")
		for i, h := range holds {
			require.Same(t, before[i].Session(), h.Session(), "it has not expired")
		}
		require.Greater(t, simtest.LeastRemaining(holds, 3*quorumlock.DefaultSessionTTL), time.Second)
		require.Equal(t, dials, client.Dials.Load())
	})
}

// dormantClient returns a client whose session in the slot of "fast/job" has outlived its trust, and the owner.
func dormantClient(t *testing.T, l *simtest.Links) (client *simtest.WatchedClient, owner uint64) {
	order := simtest.SlotOrder(l.Node(1))
	client = simtest.WatchClient(t, l, nil, order[4])
	h, err := client.Acquire(simtest.Soon(t), "fast/job")
	require.NoError(t, err)
	require.NoError(t, h.Release(simtest.Soon(t)))
	simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
	return client, order[0]
}

// Nobody asks the hold for its error, so only a timer can tell of the loss.
func TestHoldAfterDormancyIsLostFirst(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		client, owner := dormantClient(t, l)
		defer client.Close()
		h, err := client.Acquire(simtest.Soon(t), "fast/job")
		require.NoError(t, err)
		done := h.Done()
		client.Way.SetFaults(lab.Faults{Drop: [2]bool{true, true}})
		_, err = l.Node(owner).Acquire(simtest.Soon(t), "fast/job")
		require.NoError(t, err, "a dormant client that holds something expires")
		select {
		case <-done:
		default:
			t.Fatal("two holders")
		}
	})
}

// The grant to a dormant client arrives after the lock has passed to another.
func TestLateGrantToADormantClient(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		client, owner := dormantClient(t, l)
		defer client.Close()
		client.Way.SetFaults(lab.Faults{Hold: [2]bool{false, true}})
		granted := make(chan *quorumlock.Hold, 1)
		go func() {
			h, _ := client.Acquire(t.Context(), "fast/job")
			granted <- h
		}()
		synctest.Wait()
		client.Way.SetPaused(true)
		rival, err := l.Node(owner).Acquire(simtest.Soon(t), "fast/job")
		require.NoError(t, err)
		client.Way.SetFaults(lab.Faults{})
		client.Way.SetPaused(false)
		simtest.Elapse(3 * quorumlock.DefaultElectionTimeout)
		require.Empty(t, granted)
		require.NoError(t, rival.Release(simtest.Soon(t)))
		h := <-granted
		require.NotNil(t, h, "the call goes on in a new session")
		require.Greater(t, h.Token(), rival.Token())
	})
}

func TestDormantClientOutlivesTheOwner(t *testing.T) {
	for name, end := range map[string]func(s *simtest.Sim, l *simtest.Links, owner uint64){
		"silently":     func(s *simtest.Sim, _ *simtest.Links, owner uint64) { s.Cut(owner) },
		"with a close": func(_ *simtest.Sim, l *simtest.Links, owner uint64) { _ = l.Node(owner).Close() },
	} {
		t.Run(name, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
				client, owner := dormantClient(t, l)
				defer client.Close()
				sent := client.ToSlots.Load()
				end(s, l, owner)
				simtest.Elapse(quorumlock.DefaultSessionTTL)
				require.Equal(t, sent, client.ToSlots.Load(), "it does not look for the next owner")
				h, err := client.TryAcquire(simtest.Soon(t), "fast/job")
				require.NoError(t, err)
				require.Positive(t, simtest.LeastRemaining([]*quorumlock.Hold{h}, quorumlock.DefaultSessionTTL))
			})
		})
	}
}

// A dormant client that is frozen never closes its link, and must not keep its slot owned for good.
func TestFrozenDormantClientIsForgotten(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		order := simtest.SlotOrder(l.Node(1))
		client := simtest.WatchClient(t, l, nil, order[4], order[0])
		defer client.Close()
		h, err := client.Acquire(simtest.Soon(t), "fast/job")
		require.NoError(t, err)
		require.NoError(t, h.Release(simtest.Soon(t)))
		simtest.Elapse(quorumlock.DefaultElectionTimeout)
		client.Way.SetPaused(true)
		simtest.Elapse(6 * limits.SlotIdleElectionTimeouts * quorumlock.DefaultElectionTimeout)
		require.Zero(t, simtest.SlotOwner(l.Node(1), shard.SlotOf("fast/job")))
	})
}

// The owner still has the connection of a frozen client, and must not take its silence for dormancy.
func TestFrozenHolderIsNotDormant(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		order := simtest.SlotOrder(l.Node(1))
		client := simtest.WatchClient(t, l, nil, order[4], order[0])
		defer client.Close()
		simtest.Acquired(t, client.Node, "fast/job")
		simtest.Elapse(quorumlock.DefaultElectionTimeout)
		client.Way.SetPaused(true)
		frozen := time.Now()
		simtest.Acquired(t, l.Node(order[0]), "fast/job")
		require.Less(t, time.Since(frozen), quorumlock.DefaultSessionTTL+quorumlock.DefaultElectionTimeout)
	})
}

func TestTimeoutOfAFirstFastAcquireNamesTheLock(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		client := simtest.WatchClient(t, l, nil, 1)
		defer client.Close()
		synctest.Wait() // it learns the feature level
		client.Way.SetPaused(true)
		defer client.Way.SetPaused(false)
		// The first call is sent with the open of its slot. The second call waits for its turn to open a slot.
		for slot, cause := range []string{"quorumlock: no answer yet", "slot 1 of the fast tier"} {
			name := simtest.NameInSlot(slot, 0)
			err := lockWithin(client.Node, name, 10*time.Millisecond)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Regexp(t, "^acquire "+strconv.Quote(name)+": "+cause, err.Error())
		}
	})
}
