package fast_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// Clients have all verbs of the tier through their replicas.
func TestFastTierOfClients(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, a, b := simtest.Soon(t), client(), client()
		h, err := a.Acquire(ctx, "fast/job", quorumlock.Value("v"))
		require.NoError(t, err)
		var held *quorumlock.HeldError
		_, err = b.TryAcquire(ctx, "fast/job")
		require.ErrorAs(t, err, &held)
		require.Equal(t, "client-1", held.Holders[0].Owner)
		_, err = l.Nodes[2].TryAcquire(ctx, "fast/job")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		info, err := b.Describe(ctx, "fast/job")
		require.NoError(t, err)
		require.Equal(t, "v", info.Holders[0].Value)
		require.True(t, sessions.IsClient(info.Holders[0].Session.Replica))
		for info, err := range b.List(ctx, quorumlock.FastPrefix) {
			require.NoError(t, err)
			require.Equal(t, "fast/job", info.Name)
		}
		next := make(chan fencing.Token)
		for _, n := range []*quorumlock.Node{b, l.Nodes[3]} {
			go func() {
				require.NoError(t, n.Do(ctx, "fast/job", func(_ context.Context, token fencing.Token) error {
					next <- token
					return nil
				}))
			}()
			synctest.Wait()
		}
		require.NoError(t, h.Release(ctx))
		first := <-next
		require.Greater(t, first, h.Token())
		require.Greater(t, <-next, first)
		synctest.Wait() // for the last release
		s, err := b.OpenSession(ctx)
		require.NoError(t, err)
		shared, err := s.Acquire(ctx, "fast/pool", quorumlock.Limit(3), quorumlock.Permits(2))
		require.NoError(t, err)
		require.Equal(t, []int{0, 1}, shared.Slots())
		require.NoError(t, s.Close(ctx))
		require.ErrorIs(t, shared.Err(), quorumlock.ErrSessionClosed)
		_, err = a.Acquire(ctx, "fast/pool")
		require.NoError(t, err)
	})
}

// A client's replicas die, or its links do, and the owners of the slots live: it keeps what it holds.
func TestFastHoldsOutliveLinks(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, c := simtest.Soon(t), client()
		h, err := c.Acquire(ctx, "fast/job")
		require.NoError(t, err)
		synctest.Wait()
		owner := simtest.SlotOwner(l.Nodes[1], shard.SlotOf("fast/job"))
		for id := range l.Nodes {
			if id == owner {
				continue
			}
			ctx = simtest.Soon(t)
			l.Cut(id)
			simtest.Elapse(time.Second)
			require.NoError(t, h.Validate(ctx))
			l.Way.SetReachable(owner)
			l.SetPaused(id, true) // it says and hears nothing any more, and nobody is told
			simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
			require.NoError(t, h.Err())
			require.NoError(t, h.Validate(ctx))
			l.SetPaused(id, false)
		}
		require.NoError(t, h.Release(ctx))
	})
}

// The owner of a slot is cut off from the others, and not from a client, whose link it has. The client gives up before anybody else is
// granted its lock.
func TestFastOwnerOfAClientIsCutOff(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, c := simtest.Soon(t), client()
		h, err := c.Acquire(ctx, "fast/job")
		require.NoError(t, err)
		synctest.Wait()
		owner := simtest.SlotOwner(l.Nodes[1], shard.SlotOf("fast/job"))
		l.Cut(owner)
		simtest.Elapse(time.Second)
		require.NoError(t, h.Validate(ctx))
		s.Cut(owner)
		next, err := l.Nodes[owner%5+1].Acquire(ctx, "fast/job")
		require.NoError(t, err)
		require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
		require.Greater(t, next.Token(), h.Token())
	})
}

// A lock that is lost with its owner says so, to a replica and to a client. If only the majority is lost, it says that.
func TestFastLossHasItsCause(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, c := simtest.Soon(t), client()
		lost := func(h *quorumlock.Hold) string {
			held, cancel := h.Context(ctx)
			defer cancel()
			<-held.Done()
			for _, err := range []error{quorumlock.ErrLost, quorumlock.ErrSessionExpired, quorumlock.ErrNoQuorum} {
				require.ErrorIs(t, context.Cause(held), err)
			}
			return h.Err().Error()
		}
		owner := simtest.SlotOrder(l.Nodes[1])[0]
		other := owner%5 + 1
		l.Cut(other)
		var holds []*quorumlock.Hold
		for i, n := range []*quorumlock.Node{c, l.Nodes[other], l.Nodes[owner]} {
			h, err := n.Acquire(ctx, "fast/a", quorumlock.Limit(3))
			require.NoError(t, err, i)
			holds = append(holds, h)
		}
		synctest.Wait() // the log has come to all
		require.Equal(t, owner, simtest.SlotOwner(l.Nodes[other], shard.SlotOf("fast/a")))
		s.Cut(owner)
		require.Contains(t, lost(holds[0]), "the replica that granted this fast lock is down")
		require.Contains(t, lost(holds[1]), "the replica that granted this fast lock is down")
		require.Contains(t, lost(holds[2]), "no quorum")
	})
}

// What the server of clients says about them holds for the tier too.
func TestFastTierAsksWhoMay(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx := simtest.Soon(t)
		l.Caller = link.Caller{Name: "payouts", MaxClients: 2, Quotas: []quorumlock.Quota{{Prefix: "fast/few/", Holds: 3}},
			Authorize: func(_ context.Context, verb, name string) error {
				if strings.HasPrefix(name, "fast/secret") {
					return errors.New("not for you")
				}
				return nil
			}}
		l.Cut(1)
		a, b := client(), client()
		_, err := a.Acquire(ctx, "fast/secret")
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		_, err = a.Describe(ctx, "fast/secret")
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		for _, err := range a.List(ctx, "fast/secret") {
			require.ErrorIs(t, err, quorumlock.ErrDenied)
		}
		var holds []*quorumlock.Hold
		for i := range 3 {
			h, err := []*quorumlock.Node{a, b}[i%2].Acquire(ctx, fmt.Sprint("fast/few/", i))
			require.NoError(t, err)
			holds = append(holds, h)
		}
		full := func() {
			t.Helper()
			for i, c := range []*quorumlock.Node{a, b} {
				_, err = c.Acquire(ctx, fmt.Sprint("fast/few/other", i))
				require.ErrorIs(t, err, quorumlock.ErrQuota)
			}
		}
		full()
		l.Cut(2) // which counts what they have
		for _, h := range holds {
			require.NoError(t, h.Validate(ctx))
		}
		full()
		require.NoError(t, holds[0].Release(ctx))
		_, err = b.Acquire(ctx, "fast/few/more")
		require.NoError(t, err)
		for i := range 30 { // in all slots, and yet they are two clients
			require.NoError(t, a.Do(ctx, fmt.Sprint("fast/", i), func(context.Context, fencing.Token) error { return nil }))
			require.NoError(t, b.Do(ctx, fmt.Sprint("fast/", i), func(context.Context, fencing.Token) error { return nil }))
		}
		require.NoError(t, a.Ready(ctx))
	})
}

// Who may list one tier needs no permission for the other, and who may list both is shown both, page by page too.
func TestListsOfBothTiers(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx := simtest.Soon(t)
		l.Caller = link.Caller{Authorize: func(_ context.Context, verb, name string) error {
			if verb == link.VerbList && !strings.HasPrefix(name, quorumlock.FastPrefix) {
				return errors.New("not for you")
			}
			return nil
		}}
		c, names := client(), []string{"fast/a", "fast/b", "fast/c", "job"}
		for _, name := range names {
			_, err := c.Acquire(ctx, name)
			require.NoError(t, err)
		}
		var seen []string
		for info, err := range c.List(ctx, quorumlock.FastPrefix) {
			require.NoError(t, err)
			seen = append(seen, info.Name)
		}
		require.Equal(t, names[:3], seen)
		for _, prefix := range []string{"", "job", shard.OwnershipLockPrefix + "1"} {
			for _, err := range c.List(ctx, prefix) {
				require.ErrorIs(t, err, quorumlock.ErrDenied, prefix)
			}
		}
		page, err := simtest.ServiceCaller(l.Nodes[2], &link.Caller{MaxClients: 1000}).Page(ctx, "", "fast/a")
		require.NoError(t, err)
		seen = nil
		for _, info := range page {
			seen = append(seen, info.Name)
		}
		require.Equal(t, names[1:], seen)
	})
}

// Each call of a hosted session goes to another replica, and its lease is no longer than the owner of the slot can promise.
func TestFastTierOfHostedSessions(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		ctx, at := simtest.Soon(t), func(id uint64) simtest.Caller {
			return simtest.ServiceCaller(l.Nodes[id], &link.Caller{MaxClients: 1000})
		}
		id, _, err := at(1).Open(ctx, "worker.py", time.Minute)
		require.NoError(t, err)
		other, _, err := at(4).Open(ctx, "other", 10*time.Second)
		require.NoError(t, err)
		g, err := at(2).Acquire(ctx, id, "fast/job", 0, simtest.Plain)
		require.NoError(t, err)
		require.Positive(t, g.Lease)
		require.Less(t, g.Lease, sessions.Trust(limits.MinTTLElectionTimeouts*quorumlock.DefaultElectionTimeout))
		again, err := at(3).Acquire(ctx, id, "fast/job", 0, simtest.Plain)
		require.NoError(t, err)
		require.Equal(t, g.Token, again.Token)
		_, err = at(5).Acquire(ctx, other, "fast/job", time.Second, simtest.Plain)
		var held *quorumlock.HeldError
		require.ErrorAs(t, err, &held)
		require.Equal(t, "worker.py", held.Holders[0].Owner)
		_, err = at(5).Acquire(ctx, other, "fast/job", 0, []quorumlock.AcquireOption{quorumlock.Limit(3)})
		require.ErrorIs(t, err, quorumlock.ErrMode)
		waited := make(chan link.Grant)
		go func() {
			g, err := at(4).Acquire(ctx, other, "fast/job", 30*time.Second, simtest.Plain)
			require.NoError(t, err)
			waited <- g
		}()
		for range 5 {
			_, err = at(3).Acquire(ctx, id, "fast/job", 0, simtest.Plain) // or it is free after its lease
			require.NoError(t, err)
			simtest.Elapse(time.Second)
		}
		require.ErrorIs(t, at(4).Release(ctx, id, "fast/job", 1), quorumlock.ErrNotHeld)
		require.NoError(t, at(4).Release(ctx, id, "fast/job", g.Token))
		require.ErrorIs(t, at(5).Release(ctx, id, "fast/job", g.Token), quorumlock.ErrNotHeld)
		next := <-waited
		require.Greater(t, next.Token, g.Token)
		require.Greater(t, next.Lease, 4*time.Second, "it counts from before the wait")
		require.NoError(t, at(1).Close(ctx, other))
		_, err = at(2).Acquire(ctx, id, "fast/job", 0, simtest.Plain)
		require.NoError(t, err)
		_, _, err = at(2).Renew(ctx, other) // from then on, this replica has seen the end of the session
		require.ErrorIs(t, err, quorumlock.ErrSessionExpired)
		_, err = at(2).Acquire(ctx, other, "fast/job", 0, simtest.Plain)
		require.ErrorIs(t, err, quorumlock.ErrSessionExpired)

		few := simtest.ServiceCaller(l.Nodes[3], &link.Caller{Name: "payouts", MaxClients: 1000, Quotas: []quorumlock.Quota{{Prefix: "fast/few/", Holds: 3}}})
		guest, _, err := few.Open(ctx, "guest", 10*time.Second)
		require.NoError(t, err)
		got := 0
		for i := 0; err == nil; i++ {
			if _, err = few.Acquire(ctx, guest, fmt.Sprint("fast/few/", i), 0, simtest.Plain); err == nil {
				got++
			}
		}
		require.ErrorIs(t, err, quorumlock.ErrQuota)
		require.GreaterOrEqual(t, got, 3)
		require.LessOrEqual(t, got, 3*shard.Slots)

		// The owner is cut off from the others. The caller stops before anybody else is granted the lock.
		long, _, err := at(1).Open(ctx, "long", 20*time.Second)
		require.NoError(t, err)
		synctest.Wait()
		owner := simtest.SlotOwner(l.Nodes[1], shard.SlotOf("fast/long"))
		if owner == 0 {
			owner = simtest.SlotOrder(l.Nodes[1])[0]
		}
		asked := time.Now()
		g, err = at(owner).Acquire(ctx, long, "fast/long", 0, simtest.Plain)
		require.NoError(t, err)
		s.Cut(owner)
		next, err = at(owner%5+1).Acquire(simtest.Soon(t), id, "fast/long", 50*time.Second, simtest.Plain)
		require.NoError(t, err)
		require.Greater(t, next.Token, g.Token)
		require.Greater(t, time.Since(asked), g.Lease)
	})
}

// Slots of different groups may reserve the same tokens. ForceClose ends the session that it names all the same, and no other.
func TestForceCloseAmongSlotsOfSeveralGroups(t *testing.T) {
	simtest.RunWithClientsOf(t, 3, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		ctx := simtest.Soon(t)
		holds := make(map[int]*quorumlock.Hold) // by slot
		for i := 0; len(holds) < shard.Slots; i++ {
			if name := fmt.Sprint("fast/", i); holds[shard.SlotOf(name)] == nil {
				h, err := l.Nodes[1].Acquire(ctx, name)
				require.NoError(t, err)
				holds[shard.SlotOf(name)] = h
			}
		}
		for slot := shard.Slots - 1; slot >= 0; slot-- {
			require.NoError(t, l.Nodes[2].Admin().ForceClose(ctx, holds[slot].Session().ID(), quorumlock.Audit{By: "anna", Reason: "test"}))
			synctest.Wait()
			for other := range slot {
				require.NoError(t, holds[other].Err(), "a session of slot %d was to end, and none of slot %d", slot, other)
			}
			require.ErrorIs(t, holds[slot].Err(), quorumlock.ErrRevoked)
		}
	})
}
