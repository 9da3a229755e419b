package members_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Five replicas are upgraded one by one under load. The level rises with the last of
// them and not before, and until then nobody writes what an older one does not know.
func TestLevelRisesWithTheLastReplica(t *testing.T) {
	simtest.RunAtFirstLevel(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, open func(uint64, byte) *quorumlock.Node) {
		var mu sync.Mutex
		versions := make(map[byte]int) // how many entries the log got of each, since the last look
		s.Alter(func() {
			s.Committed = func(entry []byte) {
				mu.Lock()
				defer mu.Unlock()
				versions[wire.VersionOf(entry)]++
			}
		})
		look := func() map[byte]int {
			mu.Lock()
			defer mu.Unlock()
			was := versions
			versions = make(map[byte]int)
			return was
		}
		var last fencing.Token
		load := func() {
			for _, n := range nodes {
				require.NoError(t, n.Do(simtest.Soon(t), "job", func(_ context.Context, token fencing.Token) error {
					require.Greater(t, token, last)
					last = token
					return nil
				}, quorumlock.MaxQueue(9)))
			}
		}
		for id := uint64(1); id <= 5; id++ {
			load()
			simtest.Elapse(10 * quorumlock.DefaultElectionTimeout)
			require.Equal(t, []int{3}, simtest.LevelsInForce(nodes), "replica %d is of the old version", id)
			require.Zero(t, look()[8])
			require.EqualValues(t, 3, simtest.SnapshotOf(t, nodes[id])[0], "an old one could be sent it")
			require.NoError(t, open(id, 8).Ready(simtest.Soon(t)))
			require.Equal(t, 8, nodes[id].Status().MaxLevel)
			all, err := nodes[1].Admin().Members(simtest.Soon(t))
			require.NoError(t, err)
			for _, m := range all {
				require.Equal(t, m.ID <= id, m.MaxLevel == 8, "replica %d speaks %d", m.ID, m.MaxLevel)
			}
		}
		simtest.Elapse(3 * quorumlock.DefaultElectionTimeout)
		synctest.Wait()
		require.Equal(t, []int{8}, simtest.LevelsInForce(nodes))
		require.Equal(t, 1, look()[8], "one entry says so")
		require.EqualValues(t, 8, simtest.SnapshotOf(t, nodes[1])[0])
		load()
		simtest.Settled(t, nodes)

		// One that is started as what it was stops there, and nobody else is harmed.
		old := open(4, 3)
		require.ErrorIs(t, old.Ready(simtest.Soon(t)), quorumlock.ErrFormat)
		require.ErrorContains(t, old.Ready(simtest.Soon(t)), "level 8, and this version supports at most 3")
		_, err := old.Acquire(simtest.Soon(t), "other")
		require.ErrorIs(t, err, quorumlock.ErrFormat)
		for id, n := range nodes {
			if id != 4 {
				require.NoError(t, n.Do(simtest.Soon(t), "job", func(context.Context, fencing.Token) error { return nil }))
			}
		}
		require.NoError(t, open(4, 8).Ready(simtest.Soon(t)))
		load()
		simtest.Settled(t, nodes)
	})
}

// A replica that is down, or cut off, may come back as what it was: it holds the level
// back, whatever it spoke before.
func TestAReplicaThatIsDownHoldsTheLevelBack(t *testing.T) {
	simtest.RunAtFirstLevel(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, open func(uint64, byte) *quorumlock.Node) {
		s.Cut(5)
		for id := uint64(1); id <= 5; id++ {
			n := open(id, 8)
			if id != 5 {
				require.NoError(t, n.Ready(simtest.Soon(t)))
			}
		}
		simtest.Elapse(10 * quorumlock.DefaultElectionTimeout)
		require.Equal(t, 3, slices.Max(simtest.LevelsInForce(nodes))) // replica 5 has applied nothing since its restart
		s.Heal()
		require.NoError(t, nodes[5].Ready(simtest.Soon(t)))
		simtest.Elapse(3 * quorumlock.DefaultElectionTimeout)
		synctest.Wait()
		require.Equal(t, []int{8}, simtest.LevelsInForce(nodes))
	})
}

// The level is raised to what all speak, though some speak more.
func TestLevelIsThatOfTheLeast(t *testing.T) {
	simtest.RunAtFirstLevel(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, open func(uint64, byte) *quorumlock.Node) {
		for id := uint64(1); id <= 5; id++ {
			require.NoError(t, open(id, 8+2*byte(id%2)).Ready(simtest.Soon(t)))
		}
		simtest.Elapse(5 * quorumlock.DefaultElectionTimeout)
		require.Equal(t, []int{8}, simtest.LevelsInForce(nodes))
		for _, n := range nodes {
			require.NoError(t, n.Status().Err)
		}
	})
}

// One that has stopped at a level that it does not know does not keep the lead, in which it
// would end nobody's session.
func TestStoppedReplicaDoesNotLead(t *testing.T) {
	simtest.RunAtFirstLevel(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, open func(uint64, byte) *quorumlock.Node) {
		for id := uint64(1); id <= 5; id++ {
			require.NoError(t, open(id, 8).Ready(simtest.Soon(t)))
		}
		simtest.Elapse(3 * quorumlock.DefaultElectionTimeout)
		require.Equal(t, []int{8}, simtest.LevelsInForce(nodes))
		require.ErrorIs(t, open(4, 3).Ready(simtest.Soon(t)), quorumlock.ErrFormat)
		_, err := nodes[5].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		for range 3 {
			s.Alter(func() { s.Lead(4) })
			simtest.Elapse(quorumlock.DefaultElectionTimeout)
			leader, _ := probe.Engine(nodes[1], 0).Leader()
			require.NotEqual(t, uint64(4), leader)
		}
		require.NoError(t, nodes[5].Close())
		h, err := nodes[1].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err, "the dead holder's session is ended")
		require.NoError(t, h.Release(simtest.Soon(t)))
	})
}
