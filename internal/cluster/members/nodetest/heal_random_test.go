package members_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Two machines lose their disks at once, and crash or lose them again at any step, over a lossy log whose leaders change.
// The other three admit them, and hold locks.
func TestHealingAtRandom(t *testing.T) {
	for _, groups := range []int{1, 3} {
		t.Run(fmt.Sprint(groups, "groups"), func(t *testing.T) {
			simlog.PlaySeeds(t, testenv.Sized(t, 25, 3), 5*time.Second, func(t *testing.T, seed uint64) (changes int) {
				runListed(t, seed, groups, func(t *testing.T, c *listed) {
					playHealing(t, c)
					changes = int(c.MovesMade())
				})
				return changes
			})
		})
	}
}

func playHealing(t *testing.T, c *listed) {
	rng, order := c.Dice(), c.IDs()
	rng.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	victims, stable := order[:2], order[2:]
	var holds []*quorumlock.Hold
	for _, id := range stable {
		for group := range c.groups {
			n := c.machines[id].node
			holds = append(holds, simtest.Acquired(t, n, simtest.NameIn(n, group, fmt.Sprint("held by ", id))))
		}
	}
	c.AlterAll(func(s *simlog.Sim) {
		s.Faults = simlog.Faults{Drop: 0.05, Duplicate: 0.2, Late: 0.1, Snapshot: 0.05, Delay: 20 * time.Millisecond, Stray: time.Second}
		s.Altered = func(change raft.Change) { assert.GreaterOrEqual(t, len(s.Voters()), 4, "voters after %+v", change) }
	})
	var running sync.WaitGroup
	for _, id := range victims {
		running.Go(func() { c.suffer(c.Dice(id), c.machines[id], stable) })
	}
	for range 8 {
		simtest.Elapse(upTo(rng, 2*time.Second))
		c.All(1)[rng.IntN(c.groups)].MoveLeader()
	}
	running.Wait()
	require.False(t, t.Failed())

	var ids []uint64
	for _, m := range c.machines {
		ids = append(ids, m.disk.Replica)
	}
	c.requireVoters(ids...)
	c.AlterAll(func(s *simlog.Sim) { s.Faults = simlog.Faults{} })
	for _, h := range holds {
		require.NoError(t, h.Validate(simtest.Soon(t)))
		_, err := c.machines[victims[0]].node.TryAcquire(simtest.Soon(t), h.Name())
		require.ErrorIs(t, err, quorumlock.ErrHeld)
	}
	c.requirePairs()
}

// suffer has a machine lose its disk, then crash or lose it again a few times, and at last become ready.
func (c *listed) suffer(rng *rand.Rand, m *machine, admitters []uint64) {
	c.wipe(m)
	for range rng.IntN(5) {
		if c.apply(rng, m, admitters, upTo(rng, 5*time.Second)) {
			c.start(m)
			c.awaitChanges(rng.Uint64N(uint64(2*c.groups+1)), 3*time.Second)
		}
		if c.crash(m); rng.IntN(2) == 0 {
			c.wipe(m)
		}
		simtest.Elapse(upTo(rng, time.Second))
	}
	if assert.True(c.t, c.apply(rng, m, admitters, healingLimit), "%s is not admitted", m.address) {
		c.start(m)
		assert.NoError(c.t, <-m.ready, "replica %d", m.disk.Replica)
	}
}

// apply asks one or two members at a time until the disk has an id, and reports false if the time is up first.
func (c *listed) apply(rng *rand.Rand, m *machine, admitters []uint64, limit time.Duration) bool {
	for start := time.Now(); m.disk.Replica == 0 && time.Since(start) < limit; simtest.Elapse(upTo(rng, electionTimeout)) {
		answers, first := make([]raft.JoinResponse, 1+rng.IntN(2)), rng.IntN(len(admitters))
		var asking sync.WaitGroup
		for i := range answers {
			asking.Go(func() { answers[i] = c.ask(admitters[(first+i)%len(admitters)], m) })
		}
		asking.Wait()
		for _, a := range answers {
			assert.False(c.t, a.DiskIDUsed, "a disk that never started is spent")
			if lost := rng.IntN(3) == 0; a.Replica != 0 && !lost {
				m.disk.Replica, m.disk.Replaces = a.Replica, a.Replaces
			}
		}
	}
	return m.disk.Replica != 0
}

// awaitChanges waits for n changes of the members in any groups, so that a crash falls between two steps of a replacement.
func (c *listed) awaitChanges(n uint64, limit time.Duration) {
	made := func() (sum uint64) {
		c.Each(func(s *simlog.Sim) { sum += s.MovesMade() })
		return sum
	}
	for start, before := time.Now(), made(); made() < before+n && time.Since(start) < limit; {
		simtest.Elapse(5 * time.Millisecond)
	}
}

// requirePairs checks that no group binds an id to another storage than got it, and that each names all voters.
func (c *listed) requirePairs() {
	for group := range c.groups {
		n := c.machines[1].node
		require.NoError(c.t, probe.Engine(n, group).Barrier(simtest.Soon(c.t)))
		probe.View(n, group, func(state lockfsm.View) {
			bindings := state.DiskIDs()
			for id, diskID := range c.storages {
				if paired, ok := bindings[id]; ok {
					assert.Equal(c.t, diskID, paired, "replica %d in group %d", id, group)
				}
			}
			for _, m := range c.machines {
				assert.Contains(c.t, bindings, m.disk.Replica, "group %d", group)
			}
		})
	}
}

func upTo(rng *rand.Rand, d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(d))) }
