package scenarios

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// openIn tells for each group whether a session is open there, as a node has applied it.
func openIn(n *quorumlock.Node, s *quorumlock.Session) []bool {
	open := make([]bool, probe.Options(n).Groups)
	for group := range open {
		probe.View(n, group, func(state lockfsm.View) {
			for p := range state.Registry().Processes() {
				for known := range p.Sessions() {
					open[group] = open[group] || known.ID == s.ID()
				}
			}
		})
	}
	return open
}

// All calls work on names of all groups, and what is about all names is about all
// groups.
func TestGroupsAreOneCluster(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		var names []string
		held := make(map[string]*quorumlock.Hold)
		for i := range 60 {
			name := fmt.Sprintf("job/%02d", i)
			names = append(names, name)
			h, err := nodes[uint64(i%5+1)].Acquire(ctx, name)
			require.NoError(t, err)
			held[name] = h
			_, err = nodes[3].TryAcquire(ctx, name)
			require.ErrorIs(t, err, quorumlock.ErrHeld)
		}
		infos, err := simtest.ListOf(nodes[2], ctx, "job/")
		require.NoError(t, err)
		require.Len(t, infos, len(names))
		for i, info := range infos {
			require.Equal(t, names[i], info.Name)
			require.Equal(t, held[info.Name].Token(), info.Holders[0].Token)
		}
		sessions, err := nodes[2].Sessions(ctx)
		require.NoError(t, err)
		require.Len(t, sessions, 5, "one of each node, whatever the number of groups")
		for i, s := range sessions {
			require.Equal(t, held[names[i]].Session().ID(), s.ID)
			require.Equal(t, 12, s.Holds)
			require.False(t, s.LeaseUntil.IsZero())
		}
		status := nodes[2].Status() // it has just been asked, and so has applied all
		require.Len(t, status.Groups, 3)
		locks := 0
		for _, g := range status.Groups {
			require.NotZero(t, g.Leader)
			require.Positive(t, g.Locks)
			require.NotZero(t, g.Token)
			locks += g.Locks
		}
		require.Equal(t, 60, locks)
		for _, name := range names {
			require.NoError(t, held[name].Validate(ctx))
			require.NoError(t, held[name].Release(ctx))
		}
		for tick := range int64(3) {
			won, err := nodes[1].ClaimTick(ctx, "nightly", tick)
			require.NoError(t, err)
			require.True(t, won)
			won, err = nodes[2].ClaimTick(ctx, "nightly", tick)
			require.NoError(t, err)
			require.False(t, won)
		}
		_, err = nodes[1].ClaimTick(ctx, simtest.NameIn(nodes[1], 2, "hourly"), 1)
		require.NoError(t, err)
		jobs, err := nodes[4].Jobs(ctx, "")
		require.NoError(t, err)
		require.Len(t, jobs, 2)
		simtest.Settled(t, nodes)
	})
}

// A session is opened in a group when it is first needed there, in the entry that asks
// for the lock, and renewed only where it is open.
func TestSessionIsOpenedWhereItIsNeeded(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		simtest.Elapse(2 * quorumlock.DefaultElectionTimeout) // the feature level is raised
		n := nodes[1]
		session, err := n.OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		home := int((session.ID().Replica + session.ID().Seq) % 3)
		other, idle := (home+1)%3, (home+2)%3
		lengths := func() (l []int) {
			for _, own := range s.All(3) {
				l = append(l, own.Length())
			}
			return l
		}
		before := lengths()
		h, err := session.Acquire(simtest.Soon(t), simtest.NameIn(n, other, "job"))
		require.NoError(t, err)
		after := lengths()
		require.Equal(t, 1, after[other]-before[other], "one entry opens the session and takes the lock")
		require.Equal(t, before[home], after[home])
		simtest.Elapse(time.Minute)
		later := lengths()
		require.Equal(t, after[idle], later[idle], "nothing is renewed where there is nothing")
		for _, g := range []int{home, other} {
			renewals := later[g] - after[g]
			require.InDelta(t, float64(time.Minute/(quorumlock.DefaultSessionTTL*7/30)), float64(renewals), 5)
		}
		require.NoError(t, h.Err())
		require.NoError(t, session.Close(simtest.Soon(t)))
		require.ErrorIs(t, h.Err(), quorumlock.ErrSessionClosed)
		simtest.Settled(t, nodes)
	})
}

// When a process is cut off from one group only, its session is over in all: its holds
// are lost before anyone else is granted one, by its own clock; those of the other
// groups are free at once.
func TestSessionLostInOneGroupIsLostInAll(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		var holds []*quorumlock.Hold
		for g := range 3 {
			h, err := n.Acquire(simtest.Soon(t), simtest.NameIn(n, g, "job"))
			require.NoError(t, err)
			holds = append(holds, h)
		}
		s.All(3)[1].Alter(func() { s.Others[0].Replicas[1].Cut = true })
		start := time.Now()
		var wg sync.WaitGroup
		var granted [3]time.Time
		for g, h := range holds {
			wg.Go(func() {
				next, err := nodes[2].Acquire(simtest.Soon(t), h.Name())
				require.NoError(t, err)
				granted[g] = time.Now()
				require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired, "whoever is next, the former holder knows that it is over")
				require.NoError(t, next.Release(simtest.Soon(t)))
			})
		}
		late := simtest.Soon(t)
		for _, h := range holds {
			select {
			case <-h.Done():
			case <-late.Done():
				t.Fatal("a hold is still relied on: ", h.Name())
			}
		}
		lost := time.Now()
		require.LessOrEqual(t, lost.Sub(start), quorumlock.DefaultSessionTTL*7/10)
		wg.Wait()
		for g := range 3 {
			require.False(t, granted[g].Before(lost), "group %d", g)
		}
		require.Less(t, granted[0].Sub(lost), time.Second, "where it could be told")
		require.Less(t, granted[2].Sub(lost), time.Second, "where it could be told")
		require.Greater(t, granted[1].Sub(lost), time.Second/2, "where it is cut off the lease runs out")
		s.Heal()
		simtest.GoesOn(t, nodes)
		simtest.Settled(t, nodes)
	})
}

// A session that expires while its part in another group is still being opened, with a claim
// whose lock is to be delayed, leaves nothing there: the batch that is sent again has neither
// the opening nor the claim.
func TestSessionLostBeforeItIsOpenedInAnotherGroup(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		own, err := nodes[1].OpenSession(simtest.Soon(t))
		require.NoError(t, err)
		first := slices.Index(openIn(nodes[1], own), true)
		s.Cut(1)
		waiting := simtest.InBackground(func() (*quorumlock.Hold, error) {
			return own.Acquire(t.Context(), simtest.NameIn(nodes[1], (first+1)%3, "job"), quorumlock.LockDelay(10*time.Second))
		})
		require.ErrorIs(t, (<-waiting).Err, quorumlock.ErrSessionExpired)
		s.Heal()
		require.NoError(t, own.Close(simtest.Soon(t)))
		simtest.GoesOn(t, nodes)
		simtest.Settled(t, nodes)
	})
}

// A session is forced to end in all groups; where that cannot be told, its own process
// tells it when it hears, and what LockDelay is for is kept.
func TestForceCloseOverGroups(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		var holds []*quorumlock.Hold
		for g := range 3 {
			h, err := n.Acquire(simtest.Soon(t), simtest.NameIn(n, g, "job"), quorumlock.LockDelay(5*time.Second))
			require.NoError(t, err)
			holds = append(holds, h)
		}
		id := holds[0].Session().ID()
		require.ErrorIs(t, nodes[2].Admin().ForceClose(simtest.Soon(t), sessions.ID{Replica: 1, Epoch: 1, Seq: 99}, quorumlock.Audit{By: "ops", Reason: "test"}), quorumlock.ErrNotHeld)
		s.Others[0].Alter(func() { s.Others[0].Replicas[2].Cut = true })
		require.ErrorIs(t, nodes[2].Admin().ForceClose(testenv.Within(t, 100*time.Millisecond), id, quorumlock.Audit{By: "ops", Reason: "test"}), quorumlock.ErrNoQuorum)
		start := time.Now()
		for _, h := range holds {
			<-h.Done()
			var revoked *quorumlock.RevokedError
			require.ErrorAs(t, h.Err(), &revoked)
			require.Equal(t, "ops", revoked.By)
		}
		var wg sync.WaitGroup
		for g, h := range holds {
			wg.Go(func() {
				next, err := nodes[3].Acquire(simtest.Soon(t), h.Name())
				require.NoError(t, err)
				require.Greater(t, time.Since(start), 4*time.Second, "group %d", g)
				require.NoError(t, next.Release(simtest.Soon(t)))
			})
		}
		wg.Wait()
		s.Heal()
		simtest.Settled(t, nodes)
	})
}

// A set is lost with any of its parts, and what is left of it is given back; so it is
// while the set still waits for the rest.
func TestSetOverGroupsIsLostWhole(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		n := nodes[1]
		names := []string{simtest.NameIn(n, 0, "a"), simtest.NameIn(n, 1, "b"), simtest.NameIn(n, 2, "c")}
		for _, lost := range names {
			all, err := n.AcquireAll(ctx, names)
			require.NoError(t, err)
			held, cancel := all.Context(ctx)
			defer cancel()
			require.NoError(t, nodes[2].Admin().ForceRelease(ctx, lost, all.TokenFor(lost), quorumlock.Audit{By: "ops", Reason: "test"}))
			<-held.Done()
			require.ErrorIs(t, context.Cause(held), quorumlock.ErrRevoked)
			<-all.Done()
			var is *quorumlock.LostError
			require.ErrorAs(t, all.Err(), &is)
			require.Equal(t, lost, is.Name)
			require.ErrorIs(t, all.Release(ctx), quorumlock.ErrRevoked)
			next, err := nodes[3].AcquireAll(ctx, names)
			require.NoError(t, err)
			require.NoError(t, next.Release(ctx))
		}

		busy, err := nodes[2].Acquire(ctx, names[1])
		require.NoError(t, err)
		got := make(chan error)
		go func() {
			_, err := n.AcquireAll(ctx, names)
			got <- err
		}()
		synctest.Wait()
		info, err := nodes[2].Describe(ctx, names[0])
		require.NoError(t, err)
		require.Len(t, info.Holders, 1, "the first is held while it waits for the second")
		free, err := nodes[3].TryAcquire(ctx, names[2])
		require.NoError(t, err, "and the third is not taken yet")
		require.NoError(t, nodes[2].Admin().ForceRelease(ctx, names[0], info.Holders[0].Token, quorumlock.Audit{By: "ops", Reason: "test"}))
		err = <-got
		require.ErrorIs(t, err, quorumlock.ErrLost)
		require.ErrorIs(t, err, quorumlock.ErrRevoked)
		require.NotErrorIs(t, err, context.Canceled)
		require.NoError(t, busy.Release(ctx))
		require.NoError(t, free.Release(ctx))

		// The session's end takes all of it; so does the node's.
		all, err := n.AcquireAll(ctx, names)
		require.NoError(t, err)
		require.NoError(t, all.Session().Close(ctx))
		require.ErrorIs(t, all.Err(), quorumlock.ErrSessionClosed)
		simtest.Settled(t, nodes)
		all, err = n.AcquireAll(ctx, names)
		require.NoError(t, err)
		require.NoError(t, n.Shutdown(ctx))
		require.ErrorIs(t, all.Err(), quorumlock.ErrClosed)
		require.ErrorIs(t, all.Release(ctx), quorumlock.ErrClosed)
		next, err := nodes[3].TryAcquireAll(ctx, names)
		require.NoError(t, err)
		require.NoError(t, next.Release(ctx))
	})
}

// A caller of a set whose ctx ends leaves nothing, in whichever group it waited.
func TestSetOverGroupsGivesUp(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		names := []string{simtest.NameIn(n, 0, "a"), simtest.NameIn(n, 1, "b"), simtest.NameIn(n, 2, "c")}
		for _, name := range names {
			busy, err := nodes[2].Acquire(simtest.Soon(t), name)
			require.NoError(t, err)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			start := time.Now()
			_, err = n.AcquireAll(ctx, names)
			cancel()
			require.ErrorIs(t, err, quorumlock.ErrHeld)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Equal(t, time.Second, time.Since(start))
			require.NoError(t, busy.Release(simtest.Soon(t)))
			simtest.Settled(t, nodes)
		}
	})
}

// Who waits for the release of a set when its node is closed is told so, once.
func TestSetOverGroupsIsReleasedAtTheEnd(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		h, err := n.AcquireAll(simtest.Soon(t), []string{simtest.NameIn(n, 0, "a"), simtest.NameIn(n, 1, "b"), simtest.NameIn(n, 2, "c")})
		require.NoError(t, err)
		s.Cut(1)
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() { require.ErrorIs(t, h.Release(simtest.Soon(t)), quorumlock.ErrClosed) })
		}
		synctest.Wait()
		require.NoError(t, n.Close())
		wg.Wait()
	})
}

// Whatever sets are asked for, in whatever order their names are given, nobody waits for
// ever, and no two hold one name.
func TestSetsOverGroupsCannotDeadlock(t *testing.T) {
	seed := testenv.Seed(t)
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		s.AlterAll(func(s *simlog.Sim) { s.Faults = simlog.Faults{Drop: 0.05, Duplicate: 0.1, Delay: 5 * time.Millisecond} })
		ctx := simtest.Soon(t)
		var mu sync.Mutex
		owner := make(map[string]int)
		var wg sync.WaitGroup
		for k := range 20 {
			rng := rand.New(rand.NewPCG(seed, uint64(k)))
			n := nodes[uint64(k%5+1)]
			wg.Go(func() {
				for range 5 {
					names := manyNames(10)
					rng.Shuffle(10, func(i, j int) { names[i], names[j] = names[j], names[i] })
					names = names[:1+rng.IntN(5)]
					all, err := n.AcquireAll(ctx, names)
					require.NoError(t, err, "seed %d", seed)
					mu.Lock()
					for _, name := range names {
						require.Zero(t, owner[name], "seed %d", seed)
						owner[name] = k + 1
					}
					mu.Unlock()
					simtest.Elapse(time.Duration(rng.IntN(20)) * time.Millisecond)
					require.NoError(t, all.Err())
					mu.Lock()
					for _, name := range names {
						owner[name] = 0
					}
					mu.Unlock()
					require.NoError(t, all.Release(ctx))
				}
			})
		}
		wg.Wait()
		simtest.Settled(t, nodes)
	})
}

// A replica that falls behind in one group is brought up there by a snapshot, and a
// restart frees what was held in all groups.
func TestGroupsAreRestoredAndRestarted(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		var holds []*quorumlock.Hold
		for g := range 3 {
			h, err := nodes[1].Acquire(ctx, simtest.NameIn(nodes[1], g, "job"))
			require.NoError(t, err)
			holds = append(holds, h)
		}
		s.AlterAll(func(s *simlog.Sim) { s.Faults.Snapshot = 1 })
		s.Pause(3, true)
		for i := range 30 {
			require.NoError(t, nodes[2].Do(ctx, fmt.Sprint("other", i), func(context.Context, fencing.Token) error { return nil }))
		}
		s.Pause(3, false)
		for _, h := range holds {
			info, err := nodes[3].Describe(ctx, h.Name())
			require.NoError(t, err)
			require.Equal(t, h.Token(), info.Holders[0].Token)
		}
		s.AlterAll(func(s *simlog.Sim) { s.Faults.Snapshot = 0 })
		require.NoError(t, nodes[1].Close())
		o := s.Options(1)
		o.Groups = 3
		nodes[1] = s.Open(t, o)
		require.NoError(t, nodes[1].Ready(ctx))
		for _, h := range holds {
			next, err := nodes[2].TryAcquire(ctx, h.Name())
			require.NoError(t, err)
			require.Greater(t, next.Token(), h.Token())
			require.NoError(t, next.Release(ctx))
		}
		simtest.Settled(t, nodes)
	})
}

// Leadership of all groups moves together when it is asked to, and goes when the
// leader goes.
func TestLeadershipOfAllGroups(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		require.NoError(t, nodes[2].Admin().TransferLeadership(simtest.Soon(t), 4))
		for _, g := range nodes[1].Status().Groups {
			require.EqualValues(t, 4, g.Leader)
		}
		require.NoError(t, nodes[2].Admin().TransferLeadership(simtest.Soon(t), 5, 2, 0))
		require.ErrorIs(t, nodes[2].Admin().TransferLeadership(simtest.Soon(t), 1, 0, 3), quorumlock.ErrGroups)
		require.ErrorIs(t, nodes[2].Admin().TransferLeadership(simtest.Soon(t), 1, -1), quorumlock.ErrGroups)
		require.ErrorIs(t, nodes[2].Admin().TransferLeadership(simtest.Soon(t), 6, 1), quorumlock.ErrNotMember)
		for i, leader := range []uint64{5, 4, 5} {
			require.Equal(t, leader, nodes[1].Status().Groups[i].Leader)
		}
		require.NoError(t, nodes[4].Shutdown(simtest.Soon(t)))
		for _, g := range nodes[1].Status().Groups {
			require.NotEqualValues(t, 4, g.Leader)
		}
		delete(nodes, 4)
		simtest.GoesOn(t, nodes)
	})
}

// What one group does not answer does not hold up the others' renewals or calls.
func TestGroupWithoutLeader(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		h, err := n.Acquire(simtest.Soon(t), simtest.NameIn(n, 0, "job"))
		require.NoError(t, err)
		s.Others[0].Alter(func() {
			for _, r := range s.Others[0].Replicas {
				r.Cut = true
			}
		})
		short, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err = n.Acquire(short, simtest.NameIn(n, 1, "job"))
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		some, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		answers := n.Admin().CheckQuorum(some)
		require.Len(t, answers, 3)
		require.NoError(t, errors.Join(answers[0], answers[2]))
		require.ErrorIs(t, answers[1], quorumlock.ErrNoQuorum)
		require.ErrorIs(t, answers[1], context.DeadlineExceeded)
		simtest.Elapse(time.Minute)
		require.NoError(t, h.Err(), "the session was not open there yet")
		require.NoError(t, n.Do(simtest.Soon(t), simtest.NameIn(n, 2, "job"), func(context.Context, fencing.Token) error { return nil }))
		require.True(t, errors.Is(func() error {
			_, err := simtest.ListOf(n, short, "")
			return err
		}(), context.DeadlineExceeded), "a list is of all groups")
		s.Heal()
		simtest.GoesOn(t, nodes)
		require.NoError(t, h.Release(simtest.Soon(t)))
		simtest.Settled(t, nodes)
	})
}

// A session that was opened late in a group, by an entry that a snapshot took the place of,
// is relied on from the renewal that travelled with it: what was held before is not lost.
func TestSessionOpenedInAGroupBySnapshot(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		simtest.Elapse(time.Minute)
		h, err := n.Acquire(simtest.Soon(t), simtest.NameIn(n, 0, "job"))
		require.NoError(t, err)
		fresh := slices.Index(openIn(n, h.Session()), false)
		late := s.All(3)[fresh]
		late.Alter(func() { late.Replicas[1].Paused = true })
		granted := make(chan error, 1)
		go func() {
			_, err := n.Acquire(simtest.Soon(t), simtest.NameIn(n, fresh, "job"))
			granted <- err
		}()
		simtest.Elapse(time.Second)
		late.CatchUp(1)
		require.NoError(t, <-granted)
		require.NoError(t, h.Err())
		simtest.Elapse(time.Minute)
		require.NoError(t, h.Err())
	})
}

// The options of an acquire hold for several names, of one group or of many, and those
// that would share them are refused before anything is sent.
func TestAcquireAllTakesOptions(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		n := nodes[1]
		inOne := []string{simtest.NameIn(n, 0, "a"), simtest.NameIn(n, 0, "b")}
		inMany := []string{simtest.NameIn(n, 0, "a"), simtest.NameIn(n, 1, "b"), simtest.NameIn(n, 2, "c")}
		for _, names := range [][]string{inOne, inMany} {
			h, err := n.AcquireAll(simtest.Soon(t), names, quorumlock.MaxHold(8*time.Second), quorumlock.Value("batch 7"))
			require.NoError(t, err)
			for _, name := range names {
				info, err := nodes[2].Describe(simtest.Soon(t), name)
				require.NoError(t, err)
				require.Equal(t, "batch 7", info.Holders[0].Value)
				require.Equal(t, 8*time.Second, info.Holders[0].MaxHold)
			}
			require.LessOrEqual(t, h.Remaining(), 7*time.Second)
			require.NotZero(t, h.Remaining())
			_, err = nodes[2].AcquireAll(simtest.Soon(t), names, quorumlock.MaxQueue(0), quorumlock.Shared())
			require.ErrorIs(t, err, quorumlock.ErrMode)
			_, err = nodes[2].TryAcquireAll(simtest.Soon(t), names, quorumlock.MaxHold(-1))
			require.ErrorIs(t, err, simtest.Invalid("MaxHold"))
			next, err := nodes[3].AcquireAll(testenv.Within(t, time.Minute), names)
			require.NoError(t, err)
			require.ErrorIs(t, h.Err(), quorumlock.ErrMaxHold)
			require.NoError(t, next.Release(simtest.Soon(t)))
			simtest.Settled(t, nodes)
		}
	})
}

// The MaxHold of a set over several groups is judged by the clock at each look, before any timer
// has run: the process may have been asleep.
func TestSetOverGroupsIsOverByTheClock(t *testing.T) {
	simtest.RunWith(t, func(o *quorumlock.Options, asleep func() time.Duration) {
		o.Groups, o.SessionTTL = 3, time.Minute
		if awake := probe.LeaseClock(*o); o.ReplicaID == 1 {
			probe.SetLeaseClock(o, func() time.Duration { return awake() + asleep() })
		}
	}, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, sleep func(time.Duration)) {
		n := nodes[1]
		h, err := n.AcquireAll(simtest.Soon(t), []string{simtest.NameIn(n, 0, "a"), simtest.NameIn(n, 1, "b")}, quorumlock.MaxHold(8*time.Second))
		require.NoError(t, err)
		require.LessOrEqual(t, h.Remaining(), 7*time.Second, "and not the session's")
		sleep(6 * time.Second)
		require.NoError(t, h.Err())
		sleep(2 * time.Second)
		require.ErrorIs(t, h.Err(), quorumlock.ErrMaxHold)
		require.Zero(t, h.Remaining())
	})
}

// Release after MaxHold frees all names of a set at once, as it frees a single one.
func TestSetIsReleasedAfterMaxHold(t *testing.T) {
	for _, asleep := range []bool{false, true} { // then the call notices it before any timer
		simtest.RunWith(t, func(o *quorumlock.Options, slept func() time.Duration) {
			trust := probe.LeaseClock(*o)
			o.Groups = 2
			probe.SetLeaseClock(o, func() time.Duration { return trust() + slept() })
		}, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, sleep func(time.Duration)) {
			ctx, n := simtest.Soon(t), nodes[1]
			names := []string{"a", "b", "c", "d", "e"}
			h, err := n.AcquireAll(ctx, names, quorumlock.MaxHold(16*time.Second))
			require.NoError(t, err)
			require.True(t, slices.ContainsFunc(names, func(name string) bool { return shard.GroupOf(name, 2) != shard.GroupOf(names[0], 2) }))
			if asleep {
				time.Sleep(13 * time.Second)
				sleep(time.Second)
			} else {
				<-h.Done()
			}
			require.ErrorIs(t, h.Release(ctx), quorumlock.ErrMaxHold)
			synctest.Wait()
			_, err = nodes[2].TryAcquireAll(ctx, names)
			require.NoError(t, err)
		})
	}
}
