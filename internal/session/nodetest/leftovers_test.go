package session_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// callsOfAllKinds are calls that a node without a majority cannot answer. What they ask for
// is named "gone/...".
func callsOfAllKinds(n *quorumlock.Node, s *quorumlock.Session, held *quorumlock.Hold, other sessions.ID) map[string]func(ctx context.Context, i int) error {
	name := func(i int) string { return "gone/" + strconv.Itoa(i) }
	only := func(_ any, err error) error { return err }
	return map[string]func(ctx context.Context, i int) error{
		"acquire": func(ctx context.Context, i int) error { return only(n.Acquire(ctx, name(i))) },
		"try":     func(ctx context.Context, i int) error { return only(s.TryAcquire(ctx, name(i))) },
		"share": func(ctx context.Context, i int) error {
			return only(s.Acquire(ctx, name(i), quorumlock.Shared(), quorumlock.Value("x")))
		},
		"several": func(ctx context.Context, i int) error {
			return only(n.AcquireAll(ctx, []string{name(i), name(i + 1), name(i + 2)}))
		},
		"do": func(ctx context.Context, i int) error {
			return n.Do(ctx, name(i), func(context.Context, fencing.Token) error { return nil })
		},
		"session": func(ctx context.Context, _ int) error { return only(n.OpenSession(ctx, quorumlock.Owner("gone/"))) },
		"claim":   func(ctx context.Context, i int) error { return only(n.ClaimTick(ctx, name(i), int64(i))) },
		"forget":  func(ctx context.Context, i int) error { return n.Admin().ForgetJob(ctx, name(i)) },
		"release": func(ctx context.Context, i int) error {
			return n.Admin().ForceRelease(ctx, name(i), 1, quorumlock.Audit{By: "ops", Reason: "test"})
		},
		"close": func(ctx context.Context, _ int) error {
			return n.Admin().ForceClose(ctx, other, quorumlock.Audit{By: "ops", Reason: "test"})
		},
		"yield": func(ctx context.Context, i int) error {
			return n.Admin().RequestYield(ctx, name(i), quorumlock.Audit{By: "ops", Reason: "test"})
		},
		"resize":    func(ctx context.Context, i int) error { return n.Admin().Resize(ctx, name(i), 3) },
		"downgrade": func(ctx context.Context, _ int) error { return held.Downgrade(ctx) },
		"value":     func(ctx context.Context, i int) error { return held.SetValue(ctx, name(i)) },
		"validate":  func(ctx context.Context, _ int) error { return held.Validate(ctx) },
		"describe":  func(ctx context.Context, i int) error { return only(n.Describe(ctx, name(i))) },
		"list":      func(ctx context.Context, _ int) error { return only(simtest.ListOf(n, ctx, "")) },
		"sessions":  func(ctx context.Context, _ int) error { return only(n.Sessions(ctx)) },
		"jobs":      func(ctx context.Context, _ int) error { return only(n.Jobs(ctx, "")) },
		"members":   func(ctx context.Context, _ int) error { return only(n.Admin().Members(ctx)) },
		"transfer":  func(ctx context.Context, _ int) error { return n.Admin().TransferLeadership(ctx, 2) },
		"watch": func(ctx context.Context, _ int) error {
			for _, err := range n.Watch(ctx, "gone/") {
				return err
			}
			return nil
		},
	}
}

// However many calls a node without a majority was asked, and whatever for: once their
// callers have gone nothing of them is left on the node, and when the majority is back
// nothing of them is carried out, not even of those that were under way.
func TestNothingIsLeftOfCallsWithoutAMajority(t *testing.T) {
	each := 1_000
	if testenv.Short(t) {
		each = 200
	}
	for where, in := range map[string]func(*testing.T, func(*testing.T, *simtest.Sim, map[uint64]*quorumlock.Node)){"one group": simtest.Run, "three groups": simtest.RunInGroups} {
		t.Run(where, func(t *testing.T) {
			in(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				n := nodes[1]
				own, err := n.OpenSession(simtest.Soon(t))
				require.NoError(t, err)
				held, err := own.Acquire(simtest.Soon(t), "held")
				require.NoError(t, err)
				other, err := nodes[2].OpenSession(simtest.Soon(t))
				require.NoError(t, err)
				token := n.Status().Groups[0].Token
				s.Cut(1)

				var mu sync.Mutex // each group has a log of its own
				var log []wire.Command
				s.AlterAll(func(s *simlog.Sim) {
					s.Committed = func(entry []byte) {
						for _, one := range wire.Unbundle(nil, entry) {
							var e wire.Entry
							require.NoError(t, wire.DecodeEntry(one, &e))
							if e.Replica == 1 {
								mu.Lock()
								log = append(log, e.Commands...)
								mu.Unlock()
							}
						}
					}
				})
				calls := callsOfAllKinds(n, own, held, other.ID())
				ask := func(times int) {
					for kind, call := range calls {
						for i := range times {
							ctx, cancel := context.WithTimeout(t.Context(), time.Nanosecond)
							err := call(ctx, i)
							cancel()
							require.ErrorIs(t, err, context.DeadlineExceeded, kind)
							require.ErrorIs(t, err, quorumlock.ErrNoQuorum, kind)
						}
					}
				}
				ask(10) // what is under way then, in window batches of each group, stays
				before := testenv.HeapInUse()
				ask(each)
				grown := int64(testenv.HeapInUse()) - int64(before)
				require.Less(t, grown, int64(len(calls)*each*16), "bytes that are left of so many calls")
				require.NoError(t, leftovers(n, 10*len(calls)))

				s.Heal()
				simtest.Elapse(time.Second)
				require.NoError(t, n.Ready(simtest.Soon(t)))
				_, err = simtest.ListOf(n, simtest.Soon(t), "")
				require.NoError(t, err)
				mu.Lock()
				carriedOut := log
				mu.Unlock()
				for _, c := range carriedOut {
					switch c.Op {
					case wire.Close, wire.Cancel: // of what may have been applied as it was sent first
					case wire.Open:
						require.NotEqual(t, "gone/", c.Owner)
					default:
						t.Errorf("%s of a caller who has gone was carried out: %+v", c.Op, c)
					}
				}
				require.Equal(t, token, n.Status().Groups[0].Token, "nothing was granted")
				require.NoError(t, held.Validate(simtest.Soon(t)))
				require.NoError(t, held.Release(simtest.Soon(t)))
				simtest.Settled(t, nodes)
			})
		})
	}
}

// Without a majority too a session takes with it what was not sent of it: its opening, and
// the acquires that wait, whose callers are told.
func TestASessionTakesWithItWhatWasNotSent(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		const many = 200
		n := nodes[1]
		own, err := n.OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		s.Cut(1)
		ctx, leave := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for i := range limits.MaxInflightBatches { // so that nothing more is sent
			wg.Go(func() { _, _ = n.ClaimTick(ctx, fmt.Sprint("job ", i), 1) })
			synctest.Wait()
		}
		for range many {
			_, err := n.OpenSession(testenv.Within(t, time.Nanosecond))
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		require.NoError(t, leftovers(n, 2*limits.MaxInflightBatches))

		for i := range many {
			wg.Go(func() {
				_, err := own.Acquire(simtest.Soon(t), fmt.Sprint("lock ", i))
				require.ErrorIs(t, err, quorumlock.ErrSessionClosed)
			})
		}
		synctest.Wait()
		require.Equal(t, many, n.Stats().Unsent)
		require.ErrorIs(t, own.Close(testenv.Within(t, time.Nanosecond)), quorumlock.ErrNoQuorum)
		synctest.Wait()
		require.Zero(t, n.Stats().Unsent)
		require.NoError(t, leftovers(n, 2*limits.MaxInflightBatches))
		leave()
		wg.Wait()
		s.Heal()
		simtest.Settled(t, nodes)
	})
}

// leftovers tells if a node keeps more than so many things for calls.
func leftovers(n *quorumlock.Node, most int) error {
	for group := range n.Status().Groups {
		r := session.ProbeRetained(probe.Parts(n).Manager, group)
		if max(r.Calls, r.Urgent, r.QueuedCalls, r.Acquires, r.GroupSessions, r.Requests, r.Sessions) > most {
			return fmt.Errorf("group %d keeps %+v", group, r)
		}
	}
	return nil
}

// Callers who have gone make way for those who have not: these are served in the order in
// which they came, whoever went between them, and whenever.
func TestThoseWhoStayAreServedInOrder(t *testing.T) {
	rng := testenv.Rand(t, 1)
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		first, err := n.Acquire(simtest.Soon(t), "line")
		require.NoError(t, err)
		s.Cut(1)
		var wg sync.WaitGroup
		var mu sync.Mutex
		var served, stayed []int
		ticks := 0
		for i := range 400 {
			stays := rng.IntN(3) == 0
			ctx, leave := context.WithCancel(simtest.Soon(t))
			if stays {
				stayed = append(stayed, i)
			} else if d := time.Duration(rng.IntN(3)); true {
				time.AfterFunc(d*time.Millisecond, leave)
			}
			wg.Go(func() {
				defer leave()
				h, err := n.Acquire(ctx, "line")
				if !stays {
					require.ErrorIs(t, err, context.Canceled)
					return
				}
				require.NoError(t, err)
				mu.Lock()
				served = append(served, i)
				mu.Unlock()
				require.NoError(t, h.Release(simtest.Soon(t)))
			})
			wg.Go(func() {
				mine, err := n.ClaimTick(ctx, fmt.Sprint("job ", i), 1)
				if stays {
					require.NoError(t, err)
				}
				mu.Lock()
				defer mu.Unlock()
				if mine {
					ticks++
				}
			})
			synctest.Wait()
		}
		simtest.Elapse(10 * time.Millisecond) // who goes has gone
		require.NoError(t, leftovers(n, 2*400))
		require.LessOrEqual(t, session.ProbeRetained(probe.Parts(n).Manager, 0).QueuedCalls, 2*len(stayed))
		require.LessOrEqual(t, session.ProbeRetained(probe.Parts(n).Manager, 0).Acquires, 2*len(stayed))
		s.Heal()
		require.NoError(t, first.Release(simtest.Soon(t)))
		wg.Wait()
		require.Equal(t, stayed, served)
		require.Equal(t, len(stayed), ticks)
		jobs, err := nodes[2].Jobs(simtest.Soon(t), "")
		require.NoError(t, err)
		require.Len(t, jobs, len(stayed), "of those who went none was claimed")
		simtest.Settled(t, nodes)
	})
}

// Of what calls and openings of sessions ask there is a bound too, and a bound that is
// reached is ErrBusy, at once. What gives something back is never refused.
func TestBusyWithCalls(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		h, err := n.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		next, err := nodes[1].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		var wg sync.WaitGroup
		wg.Go(func() {
			h, err := next.Acquire(simtest.Soon(t), "job")
			require.NoError(t, err)
			require.NoError(t, h.Release(simtest.Soon(t)))
		})
		synctest.Wait()
		s.Cut(1)
		for i := range limits.MaxInflightBatches {
			wg.Go(func() { _, _ = n.ClaimTick(simtest.Soon(t), fmt.Sprint("under way ", i), 1) })
			synctest.Wait()
		}
		session.ProbeFillCalls(probe.Parts(n).Manager)
		start := time.Now()
		_, err = n.ClaimTick(simtest.Soon(t), "other", 1)
		require.ErrorIs(t, err, quorumlock.ErrBusy)
		require.ErrorIs(t, n.Admin().RequestYield(simtest.Soon(t), "job", quorumlock.Audit{By: "ops", Reason: "test"}), quorumlock.ErrBusy)
		_, err = n.OpenSession(simtest.Soon(t))
		require.ErrorIs(t, err, quorumlock.ErrBusy)
		require.Zero(t, time.Since(start), "at once")

		wg.Go(func() { require.NoError(t, h.Release(simtest.Soon(t))) })
		synctest.Wait()
		s.Heal()
		wg.Wait()
		mine, err := n.ClaimTick(simtest.Soon(t), "other", 1)
		require.NoError(t, err)
		require.True(t, mine)
	})
}

// A lock that is handed over while nothing is committed does not stay with a session that
// holds it no more: that its caller has gone takes nothing back, whether it was sent before or
// not, and that too much else waits does not refuse it.
func TestHandOverGoesOnWithoutItsCaller(t *testing.T) {
	for name, c := range map[string]struct{ sent, busy bool }{"not sent": {}, "under way": {sent: true}, "behind too much else": {busy: true}} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				h, err := nodes[1].Acquire(simtest.Soon(t), "job")
				require.NoError(t, err)
				heir, err := nodes[2].OpenSession(simtest.Soon(t))
				require.NoError(t, err)
				got := make(chan error, 1)
				go func() { _, err := heir.Acquire(simtest.Soon(t), "job"); got <- err }()
				synctest.Wait()
				s.Alter(func() { s.Faults.Late = 1 }) // reads are answered
				for i := range limits.MaxInflightBatches {
					if !c.sent {
						go func() { _, _ = nodes[1].ClaimTick(simtest.Soon(t), fmt.Sprint("job ", i), 1) }()
						synctest.Wait()
					}
				}
				if c.busy {
					session.ProbeFillCalls(probe.Parts(nodes[1]).Manager)
				}
				err = h.HandOver(testenv.Within(t, time.Millisecond), heir.ID())
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.NotErrorIs(t, err, quorumlock.ErrNoQuorum)
				s.Alter(func() { s.Faults.Late = 0; s.Limbo = nil }) // what was sent until now is lost
				require.NoError(t, <-got)
				info, err := nodes[1].Describe(simtest.Soon(t), "job")
				require.NoError(t, err)
				require.Equal(t, heir.ID(), info.Holders[0].Session)
			})
		})
	}
}

// In a minority these calls end with their ctx, and say both; nothing of them is
// left on the node, and what was asked is not done later: nobody waits for it.
func TestForcedCallsEndWithTheirContext(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		calls := simtest.ForceCalls(t, nodes[1], nodes[2])
		s.Cut(1)
		for name, call := range calls {
			started := time.Now()
			err := call(testenv.Within(t, 300*time.Millisecond))
			require.ErrorIs(t, err, quorumlock.ErrNoQuorum, name)
			require.ErrorIs(t, err, context.DeadlineExceeded, name)
			require.Equal(t, 300*time.Millisecond, time.Since(started), name)
		}
		require.Zero(t, session.ProbeRetained(probe.Parts(nodes[1]).Manager, 0).Calls)
		for _, call := range []func(ctx context.Context) error{
			func(ctx context.Context) error { _, err := nodes[1].Sessions(ctx); return err },
			func(ctx context.Context) error { _, err := nodes[1].AcquireAll(ctx, []string{"p", "q"}); return err },
			func(ctx context.Context) error { _, err := nodes[1].TryAcquireAll(ctx, []string{"p", "q"}); return err },
			func(ctx context.Context) error { _, err := nodes[1].Acquire(ctx, "p", quorumlock.Shared()); return err },
			func(ctx context.Context) error {
				for _, err := range nodes[1].Watch(ctx, "") {
					return err
				}
				return nil
			},
		} {
			err := call(testenv.Within(t, 300*time.Millisecond))
			require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		s.Heal()
		simtest.Elapse(time.Second)
		info, err := nodes[3].Describe(simtest.Soon(t), "pool")
		require.NoError(t, err)
		require.Equal(t, 2, info.Limit, "nobody waited for the change any more")
		for _, name := range []string{"p", "q"} {
			info, err = nodes[3].Describe(simtest.Soon(t), name)
			require.NoError(t, err)
			require.Equal(t, quorumlock.LockInfo{Name: name}, info)
		}
	})
}

// What a process kept once and others have since takes no memory until the keeper looks.
func TestLingerForgetsWhatOthersHave(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		for range 300 {
			for id := range uint64(2) {
				require.NoError(t, simtest.Acquired(t, nodes[1+id], "job", quorumlock.Linger(100*time.Hour)).Release(simtest.Soon(t)))
			}
		}
		require.Less(t, session.ProbeRetained(probe.Parts(nodes[1]).Manager, 0).Lingering, 100)
	})
}
