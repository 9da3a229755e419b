package scenarios

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Who is forced out learns by whom and why, wherever he looks, and his token is
// smaller than that of whoever comes next.
//
// In etcd-io/etcd#6922, the keepalive channel stayed open after the lease was gone.
func TestForcedOutHolderLearnsWhy(t *testing.T) {
	for watched, prefix := range map[string]string{"watched": "", "not watched": "nothing of it"} {
		t.Run(watched, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				if watched == "watched" {
					simtest.Watching(t, nodes[1], prefix)
				}
				h, err := nodes[1].Acquire(simtest.Soon(t), "job")
				require.NoError(t, err)
				over := whenOver(t, h)
				waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[3].Acquire(simtest.Soon(t), "job") })
				require.NoError(t, nodes[2].Admin().ForceRelease(simtest.Soon(t), "job", h.Token(), quorumlock.Audit{By: "ops", Reason: "stuck"}))
				got := <-waiting
				require.NoError(t, got.Err)
				require.Greater(t, got.Hold.Token(), h.Token())
				synctest.Wait()
				cause := (<-over).cause
				for _, err := range []error{cause, h.Err(), h.Release(simtest.Soon(t)), h.Validate(simtest.Soon(t)), h.Downgrade(simtest.Soon(t))} {
					var revoked *quorumlock.RevokedError
					require.ErrorAs(t, err, &revoked)
					require.Equal(t, quorumlock.RevokedError{Audit: quorumlock.Audit{By: "ops", Reason: "stuck"}}, *revoked)
					require.ErrorIs(t, err, quorumlock.ErrRevoked)
					require.ErrorIs(t, err, quorumlock.ErrLost)
					require.EqualError(t, err, `quorumlock: lost "job" (token `+h.Token().String()+`): revoked by "ops": "stuck"`)
				}
				<-h.Done()
				require.Zero(t, h.Remaining())
				require.NoError(t, h.Session().Err(), "the session goes on")
				again := nodes[2].Admin().ForceRelease(simtest.Soon(t), "job", h.Token(), quorumlock.Audit{By: "ops", Reason: "again"})
				require.ErrorIs(t, again, quorumlock.ErrNotHeld)
				require.ErrorContains(t, again, `"job", token `+h.Token().String())
				require.NoError(t, got.Hold.Err())
			})
		})
	}
}

// A hold on several names ends as a whole, whichever of them is named, and so do
// readers that share a token.
func TestForcedEndsAreWhole(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		all, err := nodes[1].AcquireAll(simtest.Soon(t), []string{"c", "a", "b"})
		require.NoError(t, err)
		require.ErrorIs(t, nodes[2].Admin().ForceRelease(simtest.Soon(t), "b", all.TokenFor("a"), quorumlock.Audit{By: "ops", Reason: "x"}), quorumlock.ErrNotHeld)
		require.NoError(t, nodes[2].Admin().ForceRelease(simtest.Soon(t), "b", all.TokenFor("b"), quorumlock.Audit{By: "ops", Reason: "x"}))
		synctest.Wait()
		require.ErrorIs(t, all.Err(), quorumlock.ErrRevoked)
		next, err := nodes[3].TryAcquireAll(simtest.Soon(t), []string{"a", "b", "c"})
		require.NoError(t, err)
		for _, name := range all.Names() {
			require.Greater(t, next.TokenFor(name), all.TokenFor(name))
		}
		var readers []*quorumlock.Hold
		for id := range nodes {
			r, err := nodes[id].Acquire(simtest.Soon(t), "doc", quorumlock.Shared())
			require.NoError(t, err)
			readers = append(readers, r)
		}
		pool := make([]*quorumlock.Hold, 2)
		for i := range pool {
			pool[i], err = nodes[1].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(2))
			require.NoError(t, err)
		}
		require.NoError(t, nodes[2].Admin().ForceRelease(simtest.Soon(t), "doc", readers[0].Token(), quorumlock.Audit{By: "ops", Reason: "x"}))
		require.NoError(t, nodes[2].Admin().ForceRelease(simtest.Soon(t), "pool", pool[0].Token(), quorumlock.Audit{By: "ops", Reason: "x"}))
		synctest.Wait()
		for _, r := range readers {
			require.ErrorIs(t, r.Err(), quorumlock.ErrRevoked)
		}
		require.ErrorIs(t, pool[0].Err(), quorumlock.ErrRevoked)
		require.NoError(t, pool[1].Err(), "a slot has a token of its own")
		again, err := nodes[4].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(2))
		require.NoError(t, err)
		require.Equal(t, pool[0].Slots(), again.Slots())
		require.Greater(t, again.Token(), pool[0].Token())
	})
}

// A session that is forced to end takes its holds and waits along, each told why;
// if it was the node's own, the next call opens another.
func TestForcedOutSession(t *testing.T) {
	for _, watched := range []bool{false, true} {
		t.Run(fmt.Sprint("watched ", watched), func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				if watched {
					simtest.Watching(t, nodes[1], "")
				}
				other, err := nodes[2].Acquire(simtest.Soon(t), "theirs")
				require.NoError(t, err)
				h, err := nodes[1].Acquire(simtest.Soon(t), "mine")
				require.NoError(t, err)
				shared, err := nodes[1].Acquire(simtest.Soon(t), "doc", quorumlock.Shared(), quorumlock.MinHold(time.Hour))
				require.NoError(t, err)
				waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[1].Acquire(t.Context(), "theirs") })
				several := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[1].AcquireAll(t.Context(), []string{"x", "theirs"}) })
				require.NoError(t, nodes[3].Admin().ForceClose(simtest.Soon(t), h.Session().ID(), quorumlock.Audit{By: "ops", Reason: "gone mad"}))
				synctest.Wait()
				require.Len(t, waiting, 1, "the waiters are told")
				require.Len(t, several, 1)
				for _, err := range []error{(<-waiting).Err, (<-several).Err, h.Err(), shared.Err(), h.Session().Err()} {
					var revoked *quorumlock.RevokedError
					require.ErrorAs(t, err, &revoked)
					require.Equal(t, quorumlock.RevokedError{Audit: quorumlock.Audit{By: "ops", Reason: "gone mad"}}, *revoked)
				}
				<-h.Session().Done()
				require.NoError(t, h.Session().Close(simtest.Soon(t)))
				again, err := nodes[1].Acquire(simtest.Soon(t), "mine")
				require.NoError(t, err)
				require.NotEqual(t, h.Session().ID(), again.Session().ID())
				require.NoError(t, again.Err())
				require.NoError(t, other.Err())
				require.ErrorIs(t, nodes[3].Admin().ForceClose(simtest.Soon(t), h.Session().ID(), quorumlock.Audit{By: "ops", Reason: "again"}), quorumlock.ErrNotHeld)
				_, err = h.Session().Acquire(simtest.Soon(t), "mine")
				require.ErrorIs(t, err, quorumlock.ErrRevoked)
			})
		})
	}
}

// A waiter is told that its session is over, whatever ends it, also while this node
// watches.
func TestWaitersOfALostSessionAreToldWhileItIsWatched(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		simtest.Watching(t, nodes[2], "")
		_, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		own, err := nodes[2].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return own.Acquire(t.Context(), "job") })
		// The cluster ends the session before its own process has doubts of it.
		s.Mute(2, true)
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		synctest.Wait()
		require.Len(t, waiting, 1)
		require.ErrorIs(t, (<-waiting).Err, quorumlock.ErrSessionExpired)
		s.Heal()
		waiting = simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[2].Acquire(t.Context(), "job") })
		require.NoError(t, nodes[2].Shutdown(simtest.Soon(t)))
		require.ErrorIs(t, (<-waiting).Err, quorumlock.ErrClosed)
	})
}

// A holder sees the latest request to yield, on a channel that it may ask for before
// or after; others of the lock see theirs.
func TestYieldRequests(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		a, err := nodes[1].Acquire(simtest.Soon(t), "doc", quorumlock.Shared())
		require.NoError(t, err)
		b, err := nodes[2].Acquire(simtest.Soon(t), "doc", quorumlock.Shared())
		require.NoError(t, err)
		early := a.YieldRequests()
		for i := range 3 {
			require.NoError(t, nodes[3].Admin().RequestYield(simtest.Soon(t), "doc", quorumlock.Audit{By: "deploy", Reason: fmt.Sprint("try ", i)}))
		}
		synctest.Wait()
		for _, c := range []<-chan quorumlock.YieldRequest{early, b.YieldRequests()} {
			require.Len(t, c, 1)
			require.Equal(t, quorumlock.YieldRequest{Audit: quorumlock.Audit{By: "deploy", Reason: "try 2"}}, <-c)
			require.Empty(t, c)
		}
		require.NoError(t, nodes[3].Admin().RequestYield(simtest.Soon(t), "doc", quorumlock.Audit{By: "deploy", Reason: "once more"}))
		require.Equal(t, quorumlock.YieldRequest{Audit: quorumlock.Audit{By: "deploy", Reason: "once more"}}, <-early)
		all, err := nodes[4].AcquireAll(simtest.Soon(t), []string{"x", "y"})
		require.NoError(t, err)
		require.NoError(t, nodes[3].Admin().RequestYield(simtest.Soon(t), "y", quorumlock.Audit{By: "deploy", Reason: "one of several"}))
		require.Equal(t, quorumlock.YieldRequest{Audit: quorumlock.Audit{By: "deploy", Reason: "one of several"}}, <-all.YieldRequests())
		require.Equal(t, quorumlock.ModeExclusive, all.Mode())
		require.NoError(t, a.Release(simtest.Soon(t)))
		require.NoError(t, b.Release(simtest.Soon(t)))
		require.ErrorIs(t, nodes[3].Admin().RequestYield(simtest.Soon(t), "doc", quorumlock.Audit{By: "deploy", Reason: "to nobody"}), quorumlock.ErrNotHeld)
	})
}

// More permits are granted at once to those who wait; of fewer, none is taken away,
// none is granted before enough came back, and who waits for more than there are is
// refused.
func TestResize(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		a, err := nodes[1].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(2), quorumlock.Permits(2))
		require.NoError(t, err)
		b := simtest.InBackground(func() (*quorumlock.Hold, error) {
			return nodes[2].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(2), quorumlock.Permits(2))
		})
		c := simtest.InBackground(func() (*quorumlock.Hold, error) {
			return nodes[3].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(2))
		})
		require.NoError(t, nodes[4].Admin().Resize(simtest.Soon(t), "pool", 5))
		got := <-b
		require.NoError(t, got.Err)
		require.Equal(t, []int{2, 3}, got.Hold.Slots())
		one := <-c
		require.NoError(t, one.Err)
		require.Equal(t, []int{4}, one.Hold.Slots())
		_, err = nodes[3].TryAcquire(simtest.Soon(t), "pool", quorumlock.Limit(2))
		require.ErrorIs(t, err, quorumlock.ErrMode)

		tooMany := simtest.InBackground(func() (*quorumlock.Hold, error) {
			return nodes[3].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(5), quorumlock.Permits(4))
		})
		few := simtest.InBackground(func() (*quorumlock.Hold, error) {
			return nodes[4].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(5))
		})
		require.NoError(t, nodes[5].Admin().Resize(simtest.Soon(t), "pool", 3))
		require.ErrorIs(t, (<-tooMany).Err, quorumlock.ErrPermits)
		info, err := nodes[1].Describe(simtest.Soon(t), "pool")
		require.NoError(t, err)
		require.Equal(t, []int{3, 5, 3, 1}, []int{info.Limit, info.Taken, len(info.Holders), len(info.Waiters)})
		require.Equal(t, 1, info.Waiters[0].Permits)
		require.NoError(t, got.Hold.Release(simtest.Soon(t)))
		synctest.Wait()
		require.Empty(t, few, "3 of 3 are taken still")
		require.NoError(t, one.Hold.Release(simtest.Soon(t)))
		last := <-few
		require.NoError(t, last.Err)
		require.Equal(t, []int{2}, last.Hold.Slots())
		require.NoError(t, a.Err())
		require.NoError(t, a.Release(simtest.Soon(t)))
		require.NoError(t, last.Hold.Release(simtest.Soon(t)))
		other, err := nodes[1].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(9))
		require.NoError(t, err, "a free lock has no limit")
		require.NoError(t, other.Release(simtest.Soon(t)))
	})
}

// A downgrade keeps the token and lets in those who wait to share, and no others; it
// is refused where there is none.
func TestDowngrade(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		w, err := nodes[1].Acquire(simtest.Soon(t), "doc", quorumlock.MaxHold(time.Hour))
		require.NoError(t, err)
		r := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[2].Acquire(simtest.Soon(t), "doc", quorumlock.Shared()) })
		x := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[3].Acquire(simtest.Soon(t), "doc") })
		late := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[4].Acquire(simtest.Soon(t), "doc", quorumlock.Shared()) })
		token := w.Token()
		require.NoError(t, w.Downgrade(simtest.Soon(t)))
		require.NoError(t, w.Downgrade(simtest.Soon(t)), "again")
		got := <-r
		require.NoError(t, got.Err)
		require.Equal(t, token, got.Hold.Token())
		require.Equal(t, token, w.Token())
		require.Equal(t, quorumlock.ModeShared, w.Mode())
		require.NoError(t, w.Validate(simtest.Soon(t)))
		require.Empty(t, x)
		require.Empty(t, late)
		info, err := nodes[5].Describe(simtest.Soon(t), "doc")
		require.NoError(t, err)
		require.Equal(t, []quorumlock.Mode{quorumlock.ModeShared, quorumlock.ModeShared, quorumlock.ModeShared}, []quorumlock.Mode{info.Mode, info.Holders[0].Mode, info.Holders[1].Mode})
		require.NoError(t, w.Release(simtest.Soon(t)))
		require.ErrorIs(t, w.Downgrade(simtest.Soon(t)), quorumlock.ErrNotHeld)
		require.NoError(t, got.Hold.Release(simtest.Soon(t)))
		writer := <-x
		require.NoError(t, writer.Err)
		require.Greater(t, writer.Hold.Token(), token)
		require.NoError(t, writer.Hold.Release(simtest.Soon(t)))
		require.NoError(t, (<-late).Err)

		plain, err := nodes[1].Acquire(simtest.Soon(t), "plain")
		require.NoError(t, err)
		require.NoError(t, plain.Downgrade(simtest.Soon(t)))
		require.Equal(t, quorumlock.ModeShared, plain.Mode())
		pool, err := nodes[1].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(2))
		require.NoError(t, err)
		require.ErrorIs(t, pool.Downgrade(simtest.Soon(t)), quorumlock.ErrMode)
		require.Equal(t, quorumlock.ModeCounted, pool.Mode())
		all, err := nodes[1].AcquireAll(simtest.Soon(t), []string{"x", "y"})
		require.NoError(t, err)
		require.ErrorIs(t, all.Downgrade(simtest.Soon(t)), quorumlock.ErrMode)
	})
}

// A node that closes ends the calls that are under way.
func TestForcedCallsEndWithTheNode(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		calls := simtest.ForceCalls(t, nodes[1], nodes[2])
		s.Cut(1)
		results := make(chan error, len(calls))
		for _, call := range calls {
			go func() { results <- call(t.Context()) }()
		}
		synctest.Wait()
		require.NoError(t, nodes[1].Close())
		for range calls {
			require.ErrorIs(t, <-results, quorumlock.ErrClosed)
		}
	})
}

// The answer to such a call comes through leader changes, drops, repeats and
// proposals that are committed late, and it is done once.
func TestForcedCallsOutliveTrouble(t *testing.T) {
	for round := range 20 {
		synctest.Test(t, func(t *testing.T) {
			s := simtest.NewLog(uint64(round), 5)
			nodes := s.OpenAll(t)
			defer func() {
				for _, n := range nodes {
					require.NoError(t, n.Close())
				}
			}()
			calls := simtest.ForceCalls(t, nodes[4], nodes[2])
			s.Alter(func() {
				s.Faults = simlog.Faults{Drop: 0.2, Duplicate: 0.5, Late: 0.3, Delay: 50 * time.Millisecond}
			})
			results := make(map[string]chan error)
			for name, call := range calls {
				c := make(chan error, 1)
				results[name] = c
				go func() { c <- call(simtest.Soon(t)) }()
			}
			for range 20 {
				simtest.Elapse(200 * time.Millisecond)
				s.MoveLeader()
			}
			for name, c := range results {
				require.NoError(t, <-c, "%s, round %d", name, round)
			}
			s.Alter(func() { s.Faults = simlog.Faults{} })
			free, err := nodes[1].TryAcquire(simtest.Soon(t), "forced")
			require.NoError(t, err)
			s.Alter(func() { s.Log = append(s.Log, s.Log...) })
			require.NoError(t, free.Validate(simtest.Soon(t)), "what is repeated ends no later hold")
			info, err := nodes[1].Describe(simtest.Soon(t), "pool")
			require.NoError(t, err)
			require.Equal(t, 3, info.Limit)
		})
	}
}

// A call whose entry was applied by a snapshot has had its answer in an effect that
// nobody saw: it is settled from the state.
func TestForcedCallsOutliveASnapshot(t *testing.T) {
	for _, name := range []string{"release", "close", "yield", "resize", "downgrade"} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				call := simtest.ForceCalls(t, nodes[4], nodes[2])[name]
				s.Pause(4, true)
				result := make(chan error, 1)
				go func() { result <- call(simtest.Soon(t)) }()
				simtest.Elapse(time.Second)
				require.Empty(t, result)
				s.CatchUp(4)
				require.NoError(t, <-result)
				if name == "downgrade" {
					info, err := nodes[4].Describe(simtest.Soon(t), "mine")
					require.NoError(t, err)
					require.Equal(t, quorumlock.ModeShared, info.Mode)
				}
				free, err := nodes[1].TryAcquire(simtest.Soon(t), "forced")
				require.Equal(t, name == "release", err == nil)
				if err == nil {
					require.NoError(t, free.Validate(simtest.Soon(t)))
				}
			})
		})
	}
}

// What a snapshot brought about a hold is seen by its holder: that it is shared now,
// that it has ended, that it was granted with all its names and slots.
func TestSnapshotTellsOfHolds(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		take := func(on simtest.Locker, name string, opts ...quorumlock.AcquireOption) *quorumlock.Hold {
			t.Helper()
			h, err := on.Acquire(simtest.Soon(t), name, opts...)
			require.NoError(t, err)
			return h
		}
		n := nodes[4]
		plain, forcedOut, short := take(n, "plain"), take(n, "forced"), take(n, "short", quorumlock.MaxHold(8*time.Second))
		theirs, pool := take(nodes[1], "b"), take(nodes[1], "pool", quorumlock.Limit(2), quorumlock.Permits(2))
		names := simtest.InBackground(func() (*quorumlock.Hold, error) { return n.AcquireAll(simtest.Soon(t), []string{"a", "b"}) })
		slot := simtest.InBackground(func() (*quorumlock.Hold, error) {
			return n.Acquire(simtest.Soon(t), "pool", quorumlock.Limit(2), quorumlock.MaxHold(time.Hour))
		})
		s.Pause(4, true)
		down := make(chan error, 1)
		go func() { down <- plain.Downgrade(simtest.Soon(t)) }()
		refused := simtest.InBackground(func() (*quorumlock.Hold, error) { return n.Acquire(simtest.Soon(t), "pool", quorumlock.Limit(5)) })
		limited := simtest.InBackground(func() (*quorumlock.Hold, error) { return n.Acquire(simtest.Soon(t), "b", quorumlock.MaxQueue(0)) })
		require.NoError(t, nodes[1].Admin().ForceRelease(simtest.Soon(t), "forced", forcedOut.Token(), quorumlock.Audit{By: "ops", Reason: "unseen"}))
		require.NoError(t, theirs.Release(simtest.Soon(t)))
		require.NoError(t, pool.Release(simtest.Soon(t)))
		simtest.Elapse(time.Second)
		s.CatchUp(4)
		require.NoError(t, <-down)
		require.Equal(t, quorumlock.ModeShared, plain.Mode())
		require.NoError(t, plain.Err())
		require.ErrorIs(t, forcedOut.Err(), quorumlock.ErrRevoked)
		require.ErrorIs(t, forcedOut.Err(), quorumlock.ErrLost)
		require.NoError(t, short.Err())
		all := <-names
		require.NoError(t, all.Err)
		require.NotZero(t, all.Hold.TokenFor("a"))
		require.NotZero(t, all.Hold.TokenFor("b"))
		worker := <-slot
		require.NoError(t, worker.Err)
		require.Equal(t, []int{0}, worker.Hold.Slots())
		require.ErrorIs(t, (<-refused).Err, quorumlock.ErrMode, "the cluster's answer, and no guess")
		require.ErrorIs(t, (<-limited).Err, quorumlock.ErrQueueFull)
		simtest.Elapse(10 * time.Second)
		require.ErrorIs(t, short.Err(), quorumlock.ErrMaxHold)
		info, err := n.Describe(simtest.Soon(t), "pool")
		require.NoError(t, err)
		require.False(t, info.Holders[0].HeldUntil.IsZero(), "its time runs")
	})
}

// A hold whose MaxHold ended while its replica had fallen behind says that.
func TestSnapshotAfterMaxHold(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		own, err := nodes[4].OpenSession(simtest.Soon(t), quorumlock.TTL(time.Hour))
		require.NoError(t, err)
		h, err := own.Acquire(simtest.Soon(t), "job", quorumlock.MaxHold(8*time.Second))
		require.NoError(t, err)
		s.Pause(4, true)
		next, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.ErrorIs(t, h.Err(), quorumlock.ErrMaxHold)
		s.CatchUp(4)
		require.ErrorIs(t, h.Err(), quorumlock.ErrMaxHold)
		require.ErrorIs(t, h.Release(simtest.Soon(t)), quorumlock.ErrMaxHold)
		require.NoError(t, next.Validate(simtest.Soon(t)))
	})
}

// Calls whose entries a snapshot took the place of are not asked again: what others
// did since stays.
func TestSnapshotSettlesCalls(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		tick := func(n *quorumlock.Node, job string, tick int64) bool {
			t.Helper()
			ok, err := n.ClaimTick(simtest.Soon(t), job, tick)
			require.NoError(t, err)
			return ok
		}
		n := nodes[4]
		h, err := n.Acquire(simtest.Soon(t), "lead")
		require.NoError(t, err)
		require.True(t, tick(nodes[1], "forgotten", 5))
		s.Pause(4, true)
		claims, calls := make(chan bool, 2), make(chan error, 2)
		for _, job := range []string{"ours", "theirs"} {
			go func() {
				ok, err := n.ClaimTick(simtest.Soon(t), job, 7)
				claims <- ok && err == nil && job == "ours"
			}()
			simtest.Elapse(time.Second)
			if job == "ours" {
				require.True(t, tick(nodes[1], "theirs", 7))
			}
		}
		s.CatchUp(4) // no more than two batches are under way at once
		require.ElementsMatch(t, []bool{true, false}, []bool{<-claims, <-claims})
		s.Pause(4, true)
		go func() { calls <- n.Admin().ForgetJob(simtest.Soon(t), "forgotten") }()
		simtest.Elapse(time.Second)
		require.True(t, tick(nodes[1], "forgotten", 6))
		go func() { calls <- h.SetValue(simtest.Soon(t), "mine") }()
		simtest.Elapse(time.Second)
		s.CatchUp(4)
		require.NoError(t, <-calls)
		require.NoError(t, <-calls)
		require.False(t, tick(nodes[1], "forgotten", 6), "it was forgotten once")
		info, err := nodes[1].Describe(simtest.Soon(t), "lead")
		require.NoError(t, err)
		require.Equal(t, "mine", info.Holders[0].Value)
	})
}

// Tokens jump when someone is forced out, so a store refuses what he still writes.
func TestForcedOutHoldersWritesAreRefused(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		var store fencing.Token
		write := func(token fencing.Token) error {
			if token < store {
				return fencing.ErrStale
			}
			store = token
			return nil
		}
		err := nodes[1].Do(simtest.Soon(t), "job", func(ctx context.Context, token fencing.Token) error {
			require.NoError(t, write(token))
			require.NoError(t, nodes[2].Admin().ForceRelease(simtest.Soon(t), "job", token, quorumlock.Audit{By: "ops", Reason: "stuck"}))
			require.NoError(t, nodes[2].Do(simtest.Soon(t), "job", func(_ context.Context, token fencing.Token) error { return write(token) }))
			<-ctx.Done()
			return write(token)
		})
		require.ErrorIs(t, err, fencing.ErrStale)
		require.ErrorIs(t, err, quorumlock.ErrRevoked)
		var lost *quorumlock.LostError
		require.True(t, errors.As(err, &lost))

	})
}
