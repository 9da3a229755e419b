package scenarios

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

var byOperator = quorumlock.Audit{By: "operator", Reason: "test"}

// foreignToken returns the highest token that another cluster can have granted by now.
func foreignToken() fencing.Token { return session.TokenAt(time.Now().Add(session.MaxTokenAhead)) }

func raise(t *testing.T, n *quorumlock.Node) (floor fencing.Token) {
	t.Helper()
	floor, err := n.Admin().RaiseTokens(simtest.Soon(t), byOperator)
	require.NoError(t, err)
	return floor
}

func TestRaisedTokensPassThoseOfAnotherCluster(t *testing.T) {
	simtest.RunWithClientsOf(t, 3, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		holder, operator := client(), l.Nodes[2]
		var names []string
		for group := range 3 {
			names = append(names, simtest.NameIn(operator, group, "strict/"))
		}
		for slot := range shard.Slots {
			names = append(names, simtest.NameInSlot(slot, 0))
			simtest.Acquired(t, holder, simtest.NameInSlot(slot, 1)) // keeps the slot with its owner
		}
		kept := simtest.Acquired(t, holder, "kept")
		simtest.Elapse(5 * time.Second)
		foreign := foreignToken()
		for _, name := range names {
			require.Less(t, cycle(t, holder, name), foreign, name)
		}

		_, err := holder.Admin().RaiseTokens(simtest.Soon(t), byOperator)
		require.ErrorIs(t, err, quorumlock.ErrNotReplica)
		_, err = operator.Admin().RaiseTokens(simtest.Soon(t), quorumlock.Audit{})
		require.ErrorIs(t, err, quorumlock.ErrInvalid)
		foreign = foreignToken()
		raise(t, operator)
		require.LessOrEqual(t, leadOf(operator), session.MaxTokenAhead)
		simtest.Elapse(time.Second) // the former owners of the slots learn of their loss
		for _, name := range names {
			require.Greater(t, cycle(t, holder, name), foreign, name)
		}
		require.NoError(t, kept.Validate(simtest.Soon(t)))
	})
}

func TestRaiseRecallsLingeringLocks(t *testing.T) {
	simtest.RunWithClientsOf(t, 3, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		simtest.AwaitFeatureLevel(t, l.Nodes, wire.Version)
		holder, operator := client(), l.Nodes[2]
		acquire := func(name string) *quorumlock.Hold {
			hold, err := holder.Acquire(simtest.Soon(t), name, quorumlock.Linger(5*time.Second))
			require.NoError(t, err)
			return hold
		}
		simtest.Elapse(time.Second)
		var names []string
		for group := range 3 {
			names = append(names, simtest.NameIn(operator, group, "idle/"))
			require.NoError(t, acquire(names[group]).Release(t.Context()))
		}
		inUse := acquire("in use")

		floor := raise(t, operator)
		simtest.Elapse(time.Second)
		require.NoError(t, inUse.Validate(simtest.Soon(t)))
		require.Less(t, inUse.Token(), floor)
		require.Empty(t, inUse.YieldRequests())
		require.NoError(t, inUse.Release(t.Context()))
		for _, name := range append(names, "in use") {
			require.Greater(t, acquire(name).Token(), floor, name)
		}
	})
}

// A lingering lock can pass to an ordinary holder while its recall is on the way.
func TestRaiseAsksNoHolderToYield(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		simtest.AwaitFeatureLevel(t, l.Nodes, wire.Version)
		former, operator := client(), l.Nodes[2]
		var names []string
		for i := range 200 {
			simtest.Elapse(5 * time.Millisecond) // the clock passes the block of the last lock
			names = append(names, fmt.Sprint("name/", i))
			require.NoError(t, simtest.Acquired(t, former, names[i], quorumlock.Linger(5*time.Second)).Release(t.Context()))
		}

		s.AlterAll(func(s *simlog.Sim) { s.Faults.Delay = 20 * time.Millisecond })
		holds := make([]*quorumlock.Hold, len(names))
		var successors sync.WaitGroup
		for i, name := range names {
			successors.Go(func() {
				simtest.Elapse(session.MaxTokenAhead + time.Duration(i)*time.Millisecond) // while the raise recalls the locks
				var err error
				holds[i], err = l.Nodes[1].Acquire(simtest.Soon(t), name)
				assert.NoError(t, err)
			})
		}
		raise(t, operator)
		successors.Wait()
		simtest.Elapse(time.Second)
		for i, hold := range holds {
			require.Empty(t, hold.YieldRequests(), names[i])
		}
	})
}

// A floor that is ahead would put the next cluster's tokens below this one's. One that is behind would not pass the foreign token.
func TestRaiseCorrectsTheClockOfTheLeader(t *testing.T) {
	for _, lead := range []time.Duration{time.Hour, -time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			d := testcluster.New(t, testcluster.Discover(0))
			clock := simlog.NewClock(1000)
			clock.SetWall(lead)
			d.Configure = func(o *quorumlock.Options) { probe.InstallClock(o, clock, clock.Trust) }
			wrong := d.Add(1)[0]
			d.Configure = nil
			right := d.Add(2)[0]
			d.AwaitHealthy(time.Minute)
			simtest.Elapse(10 * time.Second)
			require.Same(t, wrong, d.Voters()[0], "the founder leads")

			before := session.TokenAt(time.Now())
			floor := raise(t, right.Node)
			require.Greater(t, floor, before, lead)
			require.Less(t, floor, foreignToken(), lead)
			require.Greater(t, right.Hold("name").Token(), floor, lead)
		})
	}
}

func TestRaiseLevelsGroupsThatAreAheadOfTheClock(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		simtest.AwaitFeatureLevel(t, nodes, wire.Version)
		n := nodes[1]
		advanceCounter(t, n, session.TokenAt(time.Now().Add(time.Hour)))
		highest := cycle(t, n, simtest.NameIn(n, 0, "a"))
		raise(t, nodes[2])
		require.Greater(t, cycle(t, n, simtest.NameIn(n, 1, "a")), highest)
	})
}

func TestRaisesUnderLoadKeepOneHolderAndGrowingTokens(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx, stop := context.WithCancel(t.Context())
		var workers sync.WaitGroup
		defer workers.Wait()
		defer stop()
		var names [2]struct {
			sync.Mutex
			last *quorumlock.Hold
		}
		for i, name := range []string{"strict", "fast/name"} {
			for _, n := range nodes {
				workers.Go(func() {
					for ; ctx.Err() == nil; simtest.Elapse(10 * time.Millisecond) {
						hold, err := n.Acquire(ctx, name)
						if err != nil {
							continue // the slot's table was lost
						}
						names[i].Lock()
						if last := names[i].last; last != nil && hold.Err() == nil {
							assert.Error(t, last.Err(), "%s has two holders", name)
							assert.Greater(t, hold.Token(), last.Token(), name)
						}
						names[i].last = hold
						names[i].Unlock()
						simtest.Elapse(200 * time.Millisecond)
						_ = hold.Release(t.Context()) // a fast lock may be lost
					}
				})
			}
		}
		for _, n := range nodes {
			simtest.Elapse(time.Second)
			foreign := foreignToken()
			raise(t, n)
			for i := range names {
				testenv.Eventually(t, "a holder has a raised token", func() bool {
					names[i].Lock()
					defer names[i].Unlock()
					return names[i].last != nil && names[i].last.Token() > foreign
				})
			}
		}
	})
}

// No instance stops, and the operator reaches one that hosts no replica.
func TestSingletonWritesAgainAfterARaise(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(6)).Up()
		in := d.Except(d.Voters()...)[0]
		var store fencing.MemGuard
		require.NoError(t, store.Admit(t.Context(), "export", foreignToken()))

		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		var rejections, writes atomic.Int64
		running.Go(func() {
			_ = election.Run(ctx, in.Node, "export", func(ctx context.Context, term *election.Term) error {
				if err := store.Admit(ctx, "export", term.Token()); err != nil {
					rejections.Add(1)
					return err
				}
				writes.Add(1)
				<-ctx.Done()
				return nil
			}, election.Retry(time.Second))
		})
		simtest.Elapse(5 * time.Second)
		require.Greater(t, rejections.Load(), int64(1))
		require.Zero(t, writes.Load(), "a rejection must not raise the tokens")

		raise(t, in.Node)
		simtest.Elapse(time.Minute)
		require.EqualValues(t, 1, writes.Load())
	})
}
