package scenarios

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The tests of this file are kinds of failures that users of other lock systems
// reported of what is beyond a plain mutex; see cases_test.go.

// A waiter whose session can no longer be trusted at the moment of its grant is not
// granted, in whatever mode it waits, and nobody waits for it.
//
// In etcd-io/etcd#11456 and #11457, a waiter whose lease had expired still acquired a mutex. In etcd-io/etcd#16221,
// it acquired a read-write mutex.
func TestExpiredWaiterIsNotGrantedInAnyMode(t *testing.T) {
	take := func(opts ...quorumlock.AcquireOption) func(*quorumlock.Node, context.Context) (*quorumlock.Hold, error) {
		return func(n *quorumlock.Node, ctx context.Context) (*quorumlock.Hold, error) {
			return n.Acquire(ctx, "job", opts...)
		}
	}
	for mode, c := range map[string]struct {
		held []quorumlock.AcquireOption
		wait func(*quorumlock.Node, context.Context) (*quorumlock.Hold, error)
	}{
		"reader": {nil, take(quorumlock.Shared())},
		"writer": {[]quorumlock.AcquireOption{quorumlock.Shared()}, take()},
		"worker": {[]quorumlock.AcquireOption{quorumlock.Limit(3), quorumlock.Permits(3)}, take(quorumlock.Limit(3))},
		"several": {nil, func(n *quorumlock.Node, ctx context.Context) (*quorumlock.Hold, error) {
			return n.AcquireAll(ctx, []string{"job", "other"})
		}},
		"bounded": {nil, take(quorumlock.MaxHold(time.Hour), quorumlock.MinHold(time.Minute))},
	} {
		t.Run(mode, func(t *testing.T) {
			simtest.RunWith(t, func(o *quorumlock.Options, asleep func() time.Duration) {
				if awake := probe.LeaseClock(*o); o.ReplicaID == 2 {
					probe.SetLeaseClock(o, func() time.Duration { return awake() + asleep() })
				}
			}, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, sleep func(time.Duration)) {
				held, err := nodes[1].Acquire(simtest.Soon(t), "job", c.held...)
				require.NoError(t, err)
				waiting := simtest.InBackground(func() (*quorumlock.Hold, error) { return c.wait(nodes[2], t.Context()) })
				simtest.AwaitWaiters(t, nodes[3], "job", 1)
				sleep(quorumlock.DefaultSessionTTL)
				started := time.Now()
				require.NoError(t, held.Release(simtest.Soon(t)))
				got := <-waiting
				require.Nil(t, got.Hold)
				require.ErrorIs(t, got.Err, quorumlock.ErrSessionExpired)
				testenv.Eventually(t, "nobody holds it", func() bool { // a grant may be given back only now
					info, err := nodes[3].Describe(simtest.Soon(t), "job")
					require.NoError(t, err)
					return len(info.Holders) == 0
				})
				next, err := nodes[3].AcquireAll(simtest.Soon(t), []string{"job", "other"})
				require.NoError(t, err)
				require.Less(t, time.Since(started), time.Second)
				require.NoError(t, next.Release(simtest.Soon(t)))
				simtest.Settled(t, nodes)
			})
		})
	}
}

// A fail-over takes as long as was said: within the TTL without a delay, and with one
// as much longer as it is long; never the one for the other.
//
// In hashicorp/consul#4508, a lock delay of 0 was ignored, and a TTL of 10 s gave a failover of 35 s. In
// hashicorp/consul#1006, a retry interval added 5 s.
func TestFailOverTakesAsLongAsWasSaid(t *testing.T) {
	for _, delay := range []time.Duration{0, time.Second, 15 * time.Second} {
		for _, ttl := range []time.Duration{5 * time.Second, quorumlock.DefaultSessionTTL} {
			t.Run(fmt.Sprint(ttl, delay), func(t *testing.T) {
				simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
					own, err := nodes[5].OpenSession(simtest.Soon(t), quorumlock.TTL(ttl))
					require.NoError(t, err)
					h, err := own.Acquire(simtest.Soon(t), "job", quorumlock.LockDelay(delay))
					require.NoError(t, err)
					s.Cut(5)
					cut := time.Now()
					next, err := nodes[3].Acquire(simtest.Soon(t), "job")
					require.NoError(t, err)
					require.GreaterOrEqual(t, time.Since(cut), ttl/2+delay)
					require.Less(t, time.Since(cut), ttl+delay+200*time.Millisecond)
					require.Greater(t, next.Token(), h.Token())
				})
			})
		}
	}
}

// A lock that is taken away leaves a record for all to see, a victim that knows, and
// a token that is larger.
//
// granit-fx/granit#298 and effect-distributed-lock#9 ask for a forced release, the first with an audit record. In
// etcd's v3lock service, an ordinary Unlock deletes any key.
func TestForcedReleaseIsAudited(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		records := []chan quorumlock.Event{simtest.Watching(t, nodes[3], "job"), simtest.Watching(t, nodes[5], "")}
		synctest.Wait()
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		all, err := nodes[1].AcquireAll(simtest.Soon(t), []string{"job/1", "job/2"})
		require.NoError(t, err)
		require.NoError(t, nodes[2].Admin().ForceRelease(simtest.Soon(t), "job", h.Token(), quorumlock.Audit{By: "alice", Reason: "INC-42"}))
		require.NoError(t, nodes[2].Admin().ForceRelease(simtest.Soon(t), "job/2", all.TokenFor("job/2"), quorumlock.Audit{By: "bob", Reason: "INC-43"}))
		<-h.Done()
		<-all.Done()
		synctest.Wait()
		for _, events := range records {
			var audit []string
			for len(events) > 0 {
				var revoked *quorumlock.RevokedError
				if e := <-events; e.Kind == quorumlock.EventLost && errors.As(e.Cause, &revoked) {
					audit = append(audit, fmt.Sprintf("%s %s of %s (%s): %s, %s", e.Name, e.Token, e.Owner, e.Session, revoked.By, revoked.Reason))
				}
			}
			require.Equal(t, []string{
				fmt.Sprintf("job %s of owner-1 (%s): alice, INC-42", h.Token(), h.Session().ID()),
				fmt.Sprintf("job/1 %s of owner-1 (%s): bob, INC-43", all.TokenFor("job/1"), h.Session().ID()),
				fmt.Sprintf("job/2 %s of owner-1 (%s): bob, INC-43", all.TokenFor("job/2"), h.Session().ID()),
			}, audit)
		}
		next, err := nodes[4].TryAcquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.Greater(t, next.Token(), h.Token())
	})
}

// Who stands by is listed, in order and with how long, and a fail-over can be forced:
// the next waiter is granted.
//
// The review of kubernetes/kubernetes#16830 notes that there is no way to list the standby candidates or to force a
// failover.
func TestCandidatesAreListed(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		leader, err := nodes[1].Acquire(simtest.Soon(t), "leader")
		require.NoError(t, err)
		var candidates []<-chan simtest.Outcome
		for id := uint64(2); id <= 5; id++ {
			candidates = append(candidates, simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[id].Acquire(t.Context(), "leader") }))
			simtest.Elapse(time.Second)
		}
		for id := range nodes {
			info, err := nodes[id].Describe(simtest.Soon(t), "leader")
			require.NoError(t, err)
			require.Equal(t, "owner-1", info.Holders[0].Owner)
			require.Len(t, info.Waiters, 4)
			for i, w := range info.Waiters {
				require.Equal(t, []any{fmt.Sprint("owner-", i+2), uint64(i + 2), quorumlock.ModeExclusive}, []any{w.Owner, w.Replica, w.Mode})
				require.Equal(t, time.Duration(4-i)*time.Second, time.Since(w.Since))
			}
		}
		require.NoError(t, nodes[4].Admin().ForceRelease(simtest.Soon(t), "leader", leader.Token(), quorumlock.Audit{By: "ops", Reason: "fail over"}))
		next := <-candidates[0]
		require.NoError(t, next.Err)
		<-leader.Done() // another replica's word, which may come after the grant
		require.ErrorIs(t, leader.Err(), quorumlock.ErrRevoked)
		for _, c := range candidates[1:] {
			require.Empty(t, c)
		}
	})
}

// Under far more calls than can be served in time, with a bounded line, as many are
// served as can be: those that are refused cost the others nothing.
//
// In cockroachdb/cockroach#66017 and #66146, a lock's queue had no bound, and throughput fell to zero once its
// waiters timed out.
func TestGoodputUnderOverload(t *testing.T) {
	testenv.SkipSlow(t)
	span := time.Duration(testenv.Sized(t, 3, 1)) * time.Second
	for _, opts := range [][]quorumlock.AcquireOption{nil, {quorumlock.Limit(1)}} {
		simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
			const work, patience = 10 * time.Millisecond, 100 * time.Millisecond
			var served, full, late atomic.Int64
			var callers sync.WaitGroup
			end := time.Now().Add(span)
			for id := range nodes {
				for range 20 {
					callers.Go(func() {
						for time.Now().Before(end) {
							ctx, cancel := context.WithTimeout(t.Context(), patience)
							h, err := nodes[id].Acquire(ctx, "hot", append(opts, quorumlock.MaxQueue(5))...)
							cancel()
							switch {
							case err == nil:
								served.Add(1)
								time.Sleep(work)
								if err := h.Release(t.Context()); err != nil {
									t.Error(err)
								}
							case errors.Is(err, quorumlock.ErrQueueFull):
								full.Add(1)
								time.Sleep(work)
							case errors.Is(err, context.DeadlineExceeded):
								late.Add(1)
							default:
								t.Error(err)
							}
						}
					})
				}
			}
			callers.Wait()
			t.Logf("%d served, %d refused, %d too late", served.Load(), full.Load(), late.Load())
			require.GreaterOrEqual(t, served.Load(), int64(span/work))
			require.Zero(t, late.Load(), "who was let into the line was served in time")
			require.NotZero(t, full.Load())
			simtest.Settled(t, nodes)
		})
	}
}

// One session that asks for all and never gives up takes no more places than it may;
// the others go on.
//
// In palantir/atlasdb#1719, one client flooded the lock server with requests that block indefinitely.
func TestOneSessionCannotFloodTheQueues(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		flood, err := nodes[1].OpenSession(simtest.Soon(t), quorumlock.MaxWaits(10))
		require.NoError(t, err)
		held, err := nodes[2].AcquireAll(simtest.Soon(t), manyNames(20))
		require.NoError(t, err)
		var refused atomic.Int64
		ctx, cancel := context.WithCancel(t.Context())
		var calls sync.WaitGroup
		for i := range 1000 {
			calls.Go(func() {
				if _, err := flood.Acquire(ctx, fmt.Sprint("name ", i%20)); errors.Is(err, quorumlock.ErrQueueFull) {
					refused.Add(1)
				}
			})
		}
		synctest.Wait()
		require.Equal(t, int64(990), refused.Load())
		infos, err := nodes[3].Sessions(simtest.Soon(t))
		require.NoError(t, err)
		i := slices.IndexFunc(infos, func(i quorumlock.SessionInfo) bool { return i.ID == flood.ID() })
		require.Equal(t, 10, infos[i].Waits)
		other := simtest.InBackground(func() (*quorumlock.Hold, error) { return nodes[4].Acquire(t.Context(), "name 3") })
		require.NoError(t, held.Release(simtest.Soon(t)))
		require.NoError(t, flood.Close(simtest.Soon(t)))
		require.NoError(t, (<-other).Err)
		cancel()
		calls.Wait()
	})
}

// A try, or a wait with a time limit, leaves nothing in the queue, in whatever mode it
// ended, and however its replica was doing meanwhile.
//
// In redisson/redisson#5019, a try that timed out left an entry that blocked the queue. In etcd-io/etcd#9715 and
// #21128, a wait that failed left its key behind. In vitessio/vitess#8309, a wait that timed out returned no error.
func TestTimedOutTriesLeaveNothingInAnyMode(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		rng := rand.New(rand.NewPCG(3, 3))
		held, err := nodes[1].AcquireAll(simtest.Soon(t), []string{"a", "b"})
		require.NoError(t, err)
		pool, err := nodes[1].Acquire(simtest.Soon(t), "pool", quorumlock.Limit(3), quorumlock.Permits(3))
		require.NoError(t, err)
		s.Alter(func() { s.Faults = simlog.Faults{Drop: 0.1, Duplicate: 0.3, Late: 0.2, Delay: 20 * time.Millisecond} })
		var calls sync.WaitGroup
		for range 300 {
			ctx := testenv.Within(t, time.Duration(1+rng.IntN(300))*time.Millisecond)
			n, kind := nodes[uint64(2+rng.IntN(4))], rng.IntN(5)
			calls.Go(func() {
				var err error
				switch kind {
				case 0:
					_, err = n.AcquireAll(ctx, []string{"b", "c", "a"})
				case 1:
					_, err = n.Acquire(ctx, "a", quorumlock.Shared())
				case 2:
					_, err = n.Acquire(ctx, "pool", quorumlock.Limit(3), quorumlock.Permits(2))
				case 3:
					_, err = n.TryAcquireAll(ctx, []string{"a", "d"})
				default:
					_, err = n.TryAcquire(ctx, "pool", quorumlock.Limit(3), quorumlock.MaxHold(time.Hour))
				}
				if err == nil {
					t.Error("granted what is held")
				}
			})
			simtest.Elapse(10 * time.Millisecond)
		}
		calls.Wait()
		s.Alter(func() { s.Faults = simlog.Faults{} })
		s.MoveLeader()
		simtest.Elapse(5 * time.Second)
		require.NoError(t, held.Release(simtest.Soon(t)))
		require.NoError(t, pool.Release(simtest.Soon(t)))
		simtest.Settled(t, nodes)
	})
}

// Contexts of two holders that exclude each other are never alive at the same time,
// whatever ends the holds (their MaxHold, a partition, a restart, a sleep), by clocks
// of different rates. One that is forced out is told when its replica hears of it.
//
// In hashicorp/consul#1843, a partitioned holder ran for minutes beside the new one. In kubernetes/kubernetes#67651,
// the terms of leaders overlapped.
func TestLiveContextsNeverOverlap(t *testing.T) {
	for _, seed := range simlog.Seeds(t, testenv.Sized(t, 4, 1)) {
		ok := t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 5))
			simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
				simtest.Fleeting(o)
				rated(o, 0.94+0.12*rng.Float64())
			}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
				contexts(t, s, nodes, seed)
			})
		})
		if !ok {
			t.Fatalf("replay with %s=%d", testenv.SeedVar, seed)
		}
	}
}

// A span is how long a context was alive.
type span struct {
	token    fencing.Token
	from, to time.Time
	cause    error
}

func contexts(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, seed uint64) {
	var mu sync.Mutex
	var spans []span
	ctx, cancel := context.WithCancel(t.Context())
	var calls sync.WaitGroup
	for id := range nodes {
		rng := rand.New(rand.NewPCG(seed, id))
		calls.Go(func() {
			for ctx.Err() == nil {
				h, err := nodes[id].Acquire(ctx, "job", quorumlock.MaxHold(time.Duration(400+rng.IntN(800))*time.Millisecond))
				if err != nil {
					continue
				}
				x := span{token: h.Token(), from: time.Now()}
				held, end := h.Context(context.Background())
				timer := time.AfterFunc(time.Duration(rng.IntN(1500))*time.Millisecond, func() { _ = h.Release(testenv.Within(t, time.Second)) })
				<-held.Done()
				x.to, x.cause = time.Now(), context.Cause(held)
				end()
				if timer.Stop() && rng.IntN(2) == 0 {
					_ = h.Release(testenv.Within(t, time.Second))
				}
				mu.Lock()
				spans = append(spans, x)
				mu.Unlock()
			}
		})
	}
	rng := rand.New(rand.NewPCG(seed, 99))
	forced := make(map[fencing.Token]bool) // they may end for another reason before they hear of it
	for range 150 {
		simtest.Elapse(time.Duration(rng.IntN(500)) * time.Millisecond)
		id := uint64(1 + rng.IntN(5))
		switch rng.IntN(7) {
		case 0:
			s.Cut(id)
		case 1:
			s.MoveLeader()
		case 2:
			s.Pause(id, true)
		case 3:
			s.Mute(id, true)
		case 4:
			info, err := nodes[id].Describe(testenv.Within(t, 200*time.Millisecond), "job")
			if err == nil && len(info.Holders) > 0 {
				forced[info.Holders[0].Token] = true
				_ = nodes[id].Admin().ForceRelease(testenv.Within(t, time.Second), "job", info.Holders[0].Token, quorumlock.Audit{By: "ops", Reason: "test"})
			}
		default:
			s.Heal()
		}
	}
	s.Heal()
	simtest.Elapse(3 * time.Second)
	cancel()
	calls.Wait()
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.token, b.token) })
	causes := make(map[string]int)
	for i, x := range spans {
		for _, c := range []error{quorumlock.ErrMaxHold, quorumlock.ErrRevoked, quorumlock.ErrSessionExpired, quorumlock.ErrNotHeld} {
			if errors.Is(x.cause, c) {
				causes[c.Error()]++
			}
		}
		if i > 0 && spans[i-1].to.After(x.from) && !forced[spans[i-1].token] {
			t.Errorf("token %s until %v (%v), token %s from %v", spans[i-1].token, spans[i-1].to, spans[i-1].cause, x.token, x.from)
		}
	}
	t.Logf("%d holds: %v", len(spans), causes)
}
