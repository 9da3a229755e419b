package scenarios

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// The same calls do the same on a strict and on a fast name.
func TestVerbsOfBothTiers(t *testing.T) {
	audit := quorumlock.Audit{By: "anna", Reason: "test"}
	verbs := map[string]func(t *testing.T, ctx context.Context, a, b *quorumlock.Node, name string){
		"ForceRelease": func(t *testing.T, ctx context.Context, a, b *quorumlock.Node, name string) {
			h, err := a.Acquire(ctx, name)
			require.NoError(t, err)
			require.ErrorIs(t, b.Admin().ForceRelease(ctx, name, h.Token()+1, audit), quorumlock.ErrNotHeld)
			require.NoError(t, b.Admin().ForceRelease(ctx, name, h.Token(), audit))
			<-h.Done()
			var revoked *quorumlock.RevokedError
			require.ErrorAs(t, h.Err(), &revoked)
			require.Equal(t, audit, revoked.Audit)
		},
		"ForceClose": func(t *testing.T, ctx context.Context, a, b *quorumlock.Node, name string) {
			s, err := a.OpenSession(ctx)
			require.NoError(t, err)
			h, err := s.Acquire(ctx, name)
			require.NoError(t, err)
			info, err := b.Describe(ctx, name)
			require.NoError(t, err)
			require.NoError(t, b.Admin().ForceClose(ctx, info.Holders[0].Session, audit))
			<-h.Done()
			require.ErrorIs(t, h.Err(), quorumlock.ErrRevoked)
			require.ErrorIs(t, b.Admin().ForceClose(ctx, info.Holders[0].Session, audit), quorumlock.ErrNotHeld)
		},
		"RequestYield": func(t *testing.T, ctx context.Context, a, b *quorumlock.Node, name string) {
			require.ErrorIs(t, b.Admin().RequestYield(ctx, name, audit), quorumlock.ErrNotHeld)
			h, err := a.Acquire(ctx, name)
			require.NoError(t, err)
			asked := h.YieldRequests()
			require.NoError(t, b.Admin().RequestYield(ctx, name, audit))
			require.Equal(t, audit, (<-asked).Audit)
			require.NoError(t, h.Release(ctx))
		},
		"Resize": func(t *testing.T, ctx context.Context, a, b *quorumlock.Node, name string) {
			h, err := a.Acquire(ctx, name, quorumlock.Limit(1))
			require.NoError(t, err)
			require.NoError(t, b.Admin().Resize(ctx, name, 2))
			other, err := b.TryAcquire(ctx, name, quorumlock.Limit(2))
			require.NoError(t, err)
			require.Equal(t, []int{1}, other.Slots())
			require.NoError(t, h.Release(ctx))
			require.NoError(t, other.Release(ctx))
		},
		"MaxHold": func(t *testing.T, ctx context.Context, a, b *quorumlock.Node, name string) {
			h, err := a.Acquire(ctx, name, quorumlock.MaxHold(5*time.Second))
			require.NoError(t, err)
			next, err := b.Acquire(ctx, name)
			require.NoError(t, err)
			require.ErrorIs(t, h.Err(), quorumlock.ErrMaxHold)
			require.NoError(t, next.Release(ctx))
		},
		"Do and Context": func(t *testing.T, ctx context.Context, a, b *quorumlock.Node, name string) {
			err := a.Do(ctx, name, func(held context.Context, token fencing.Token) error {
				require.NoError(t, b.Admin().ForceRelease(ctx, name, token, audit))
				<-held.Done()
				require.ErrorIs(t, context.Cause(held), quorumlock.ErrRevoked)
				return nil
			})
			require.ErrorIs(t, err, quorumlock.ErrLost)
		},
		"Sessions": func(t *testing.T, ctx context.Context, a, b *quorumlock.Node, name string) {
			h, err := a.Acquire(ctx, name)
			require.NoError(t, err)
			info, err := b.Describe(ctx, name)
			require.NoError(t, err)
			all, err := b.Sessions(ctx)
			require.NoError(t, err)
			i := slices.IndexFunc(all, func(s quorumlock.SessionInfo) bool { return s.ID == info.Holders[0].Session })
			require.GreaterOrEqual(t, i, 0)
			require.Equal(t, "owner-1", all[i].Owner)
			require.Equal(t, 1, all[i].Holds)
			require.NoError(t, h.Release(ctx))
		},
		"Watch and List": func(t *testing.T, ctx context.Context, a, b *quorumlock.Node, name string) {
			h, err := a.Acquire(ctx, name)
			require.NoError(t, err)
			for _, prefix := range []string{"", name} {
				found := 0
				for info, err := range b.List(ctx, prefix) {
					require.NoError(t, err)
					if info.Name == name {
						found++
					}
				}
				require.Equal(t, 1, found, "%q", prefix)
			}
			var seen []quorumlock.EventKind
			for e, err := range b.Watch(ctx, name) {
				require.NoError(t, err)
				seen = append(seen, e.Kind)
				if e.Kind == quorumlock.EventSynced {
					require.NoError(t, h.Release(ctx))
				}
				if e.Kind == quorumlock.EventReleased {
					break
				}
			}
			require.Equal(t, []quorumlock.EventKind{quorumlock.EventSnapshot, quorumlock.EventSynced, quorumlock.EventReleased}, seen)
		},
	}
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for verb, test := range verbs {
			for _, tier := range []string{"", quorumlock.FastPrefix} {
				t.Log(verb, tier)
				test(t, simtest.Soon(t), nodes[1], nodes[2], tier+verb)
			}
		}
	})
}

// A client may not end the holds of others, in neither tier, and goes on after it has tried.
func TestClientsForceNobody(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, c, audit := simtest.Soon(t), client(), quorumlock.Audit{By: "anna", Reason: "test"}
		for _, name := range []string{"job", "fast/job"} {
			h, err := l.Nodes[1].Acquire(ctx, name)
			require.NoError(t, err)
			require.ErrorIs(t, c.Admin().ForceRelease(ctx, name, h.Token(), audit), quorumlock.ErrNotReplica)
			info, err := c.Describe(ctx, name)
			require.NoError(t, err)
			require.ErrorIs(t, c.Admin().ForceClose(ctx, info.Holders[0].Session, audit), quorumlock.ErrNotReplica)
			asked := h.YieldRequests()
			require.NoError(t, c.Admin().RequestYield(ctx, name, audit))
			<-asked
			require.NoError(t, h.Release(ctx))
			require.NoError(t, c.Do(ctx, name, func(context.Context, fencing.Token) error { return nil }))
		}
	})
}

// A quota for all names counts those of both tiers, and one for names of the fast tier only those, whatever their slots.
func TestQuotasOfBothTiers(t *testing.T) {
	quotas := []quorumlock.Quota{{Holds: 5}, {Prefix: quorumlock.FastPrefix + "few/", Holds: 3}, {Prefix: "own", PerSession: true, Holds: 1}, {Prefix: quorumlock.FastPrefix + "own", PerSession: true, Holds: 2}}
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) { o.Quotas = quotas }, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		ctx, n := simtest.Soon(t), nodes[1]
		var holds []*quorumlock.Hold
		take := func(want error, names ...string) {
			t.Helper()
			for _, name := range names {
				h, err := n.TryAcquire(ctx, name)
				require.ErrorIs(t, err, want, name)
				if err == nil {
					holds = append(holds, h)
				}
			}
		}
		giveBack := func() {
			for _, h := range holds {
				require.NoError(t, h.Release(ctx))
			}
			holds = nil
			synctest.Wait()
			for _, use := range n.Stats().Quotas {
				require.Zero(t, use.Holds)
			}
		}
		take(nil, "fast/few/1", "fast/few/2", "fast/few/3")
		take(quorumlock.ErrQuota, "fast/few/4", "fast/few/5")
		take(nil, "a", "fast/b")
		require.Equal(t, 5, n.Stats().Quotas[0].Holds)
		take(quorumlock.ErrQuota, "c", "fast/d")
		giveBack()
		take(nil, "fast/own/1", "fast/own/2", "own/1")
		take(quorumlock.ErrQuota, "fast/own/3", "fast/own/4", "own/2")
		giveBack()
	})
}

// Slots says who has what, and the numbers of a replica count both tiers.
func TestSlots(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		slots, err := nodes[1].Slots(ctx)
		require.NoError(t, err)
		require.Len(t, slots, shard.Slots)
		for i, s := range slots {
			require.Equal(t, quorumlock.SlotInfo{Slot: i}, s)
		}
		nodes[1].Stats()
		begun := time.Now()
		h, err := nodes[1].Acquire(ctx, "fast/job")
		require.NoError(t, err)
		_, err = nodes[1].TryAcquire(ctx, "fast/job")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		waiting, cancel := context.WithCancel(ctx)
		over := make(chan struct{})
		go func() {
			defer close(over)
			_, err := nodes[2].Acquire(waiting, "fast/job")
			require.ErrorIs(t, err, context.Canceled)
		}()
		simtest.AwaitWaiters(t, nodes[3], "fast/job", 1)
		slots, err = nodes[3].Slots(ctx)
		require.NoError(t, err)
		s := slots[shard.SlotOf("fast/job")]
		require.Equal(t, quorumlock.SlotInfo{Slot: s.Slot, Owner: simtest.SlotOwner(nodes[1], s.Slot), Since: s.Since, Names: 1, Holds: 1, Waits: 1}, s)
		require.WithinDuration(t, begun, s.Since, time.Minute)
		cancel()
		<-over
		require.Equal(t, 1, nodes[s.Owner].Stats().SlotsOwned)
		require.NoError(t, nodes[2].Admin().ForceRelease(ctx, "fast/job", h.Token(), quorumlock.Audit{By: "anna", Reason: "test"}))
		<-h.Done()
		check := func() {
			t.Helper()
			got := nodes[1].Stats()
			require.EqualValues(t, 1, got.FastGrants)
			require.EqualValues(t, 1, got.FastLost)
			require.EqualValues(t, 1, got.Lost[quorumlock.LossRevoked])
			require.EqualValues(t, 1, got.Refusals[quorumlock.RefusalHeld])
		}
		check()
		simtest.Elapse(4 * limits.SlotIdleElectionTimeouts * quorumlock.DefaultElectionTimeout) // nobody uses the slot any more, and what was counted stays
		check()
		slots, err = nodes[3].Slots(simtest.Soon(t))
		require.NoError(t, err)
		require.Zero(t, slots[s.Slot].Owner)
	})
}

// The session of a fast hold is one in its slot. What else is asked of it is not granted by that slot.
func TestSessionOfAFastHoldTakesOtherNames(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		require.NotEqual(t, shard.SlotOf("fast/job"), shard.SlotOf("fast/other"))
		s, err := nodes[1].OpenSession(ctx)
		require.NoError(t, err)
		ofNode, err := nodes[1].Acquire(ctx, "fast/job", quorumlock.Shared())
		require.NoError(t, err)
		ofSession, err := s.Acquire(ctx, "fast/job", quorumlock.Shared())
		require.NoError(t, err)
		for _, name := range []string{"payout", "fast/other"} {
			_, err := nodes[2].Acquire(ctx, name)
			require.NoError(t, err)
			for _, h := range []*quorumlock.Hold{ofNode, ofSession} {
				_, err = h.Session().TryAcquire(ctx, name)
				require.ErrorIs(t, err, quorumlock.ErrHeld, "%s has two holders", name)
			}
		}
		h, err := ofSession.Session().Acquire(ctx, "free")
		require.NoError(t, err)
		require.Same(t, s, h.Session())
	})
}
