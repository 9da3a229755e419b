package scenarios

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A cluster is bootstrapped, writes to a store, is lost with all its directories, and is bootstrapped again
// beside the store: the first write of the new one is admitted, and the last holder of the former
// one is refused, at whichever number of grants that was.
func TestAClusterBootstrappedAnewGoesOnWithItsStores(t *testing.T) {
	for _, groups := range []int{1, 3} {
		for _, grants := range []int{1, 2, 50} {
			t.Run(fmt.Sprintf("%d groups, %d grants", groups, grants), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var store fencing.MemGuard
					names := []string{"a", "b", "c", "d"}
					former := make(map[string]fencing.Token)
					for round := range 3 {
						s, nodes := simtest.NewLog(uint64(round), 3), make(map[uint64]*quorumlock.Node)
						for _, id := range s.IDs() {
							o := s.Options(id)
							o.Groups = groups
							nodes[id] = s.Open(t, o)
						}
						for _, n := range nodes {
							require.NoError(t, n.Ready(simtest.Soon(t)))
						}
						for i := range grants {
							for _, name := range names {
								h, err := nodes[uint64(i%3)+1].Acquire(simtest.Soon(t), name)
								require.NoError(t, err)
								require.NoError(t, store.Admit(t.Context(), name, h.Token()), "round %d, grant %d", round, i)
								if last := former[name]; i == 0 && round > 0 {
									require.ErrorIs(t, store.Admit(t.Context(), name, last), fencing.ErrStale)
								}
								if i == grants-1 {
									former[name] = h.Token()
								}
								require.NoError(t, h.Release(simtest.Soon(t)))
							}
						}
						simtest.Settled(t, nodes)
						simtest.CloseAll(t, nodes)
						simtest.Elapse(time.Millisecond)
					}
				})
			})
		}
	}
}

// The first token is said once, by an entry of the log, whatever the log does to it and whoever
// is restarted; and a clock that is far off later changes nothing.
func TestTheFirstTokenIsSaidOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := simtest.NewLog(7, 5)
		s.Faults = simlog.Faults{Drop: 0.3, Duplicate: 0.3, Late: 0.3, Delay: 200 * time.Millisecond}
		began := time.Now()
		nodes := s.OpenAll(t)
		defer simtest.CloseAll(t, nodes)
		for _, n := range nodes {
			require.NoError(t, n.Ready(simtest.Soon(t)))
		}
		first, err := nodes[2].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		require.Greater(t, first.Token(), session.TokenAt(began))
		require.LessOrEqual(t, first.Token(), session.TokenAt(time.Now()))
		simtest.Elapse(time.Duration(testenv.Sized(t, 60, 1)) * time.Minute)
		for id := range nodes {
			require.NoError(t, nodes[id].Close())
			nodes[id] = s.Open(t, s.Options(id))
			require.NoError(t, nodes[id].Ready(simtest.Soon(t)))
		}
		next, err := nodes[1].Acquire(simtest.Soon(t), "other")
		require.NoError(t, err)
		require.Equal(t, first.Token()+1, next.Token(), "a living cluster keeps its counter")
		require.NoError(t, next.Release(simtest.Soon(t)))
		simtest.Settled(t, nodes)
	})
}

// A cluster of an older version that is upgraded keeps its counter, also one that has granted
// nothing.
func TestAnUpgradedClusterKeepsItsTokens(t *testing.T) {
	for _, granted := range []bool{false, true} {
		simtest.RunAtFirstLevel(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, open func(uint64, byte) *quorumlock.Node) {
			want := nodes[1].Status().Groups[0].Token + 1
			if granted {
				h, err := nodes[1].Acquire(simtest.Soon(t), "job")
				require.NoError(t, err)
				require.Equal(t, want, h.Token())
				want++
			}
			for id := uint64(1); id <= 5; id++ {
				require.NoError(t, open(id, wire.Version).Ready(simtest.Soon(t)))
			}
			simtest.Elapse(3 * quorumlock.DefaultElectionTimeout)
			h, err := nodes[3].Acquire(simtest.Soon(t), "other")
			require.NoError(t, err)
			require.Equal(t, want, h.Token())
		})
	}
}

// A replica that has not read the log again yet when it comes back does not take the cluster for
// a new one.
func TestAReplicaThatLagsBootstrapsNothing(t *testing.T) {
	simtest.RunAtFirstLevel(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, open func(uint64, byte) *quorumlock.Node) {
		var bootstraps atomic.Int32
		s.Alter(func() {
			s.Committed = func(entry []byte) {
				var e wire.Entry
				if wire.DecodeEntry(entry, &e) == nil && slices.ContainsFunc(e.Commands, func(c wire.Command) bool { return c.Op == wire.Restore }) {
					bootstraps.Add(1)
				}
			}
		})
		s.Cut(5)
		for id := uint64(1); id <= 4; id++ {
			s.Pause(id, true)
			open(id, wire.Version)
		}
		simtest.Elapse(3 * quorumlock.DefaultElectionTimeout)
		for id := uint64(1); id <= 4; id++ {
			s.Pause(id, false)
			require.NoError(t, nodes[id].Ready(simtest.Soon(t)))
		}
		require.Zero(t, bootstraps.Load())
		require.Equal(t, []int{3}, simtest.LevelsInForce(nodes))
		s.Heal()
		require.NoError(t, nodes[5].Ready(simtest.Soon(t)))
		require.NoError(t, nodes[5].Status().Err)
	})
}
