package replica

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// starvedReplicas are three simulated replicas, all with the scheduling delay that the test sets.
type starvedReplicas struct {
	*replicas
	net            *lab.PeerFaults
	delay          atomic.Int64
	lead, follower uint64
}

func inStarvedReplicas(t *testing.T, test func(t *testing.T, c *starvedReplicas)) {
	synctest.Test(t, func(t *testing.T) {
		c := &starvedReplicas{net: lab.NewPeerFaults(1)}
		c.replicas = newSimulatedReplicas(t, 3, func(o *Config) {
			o.Faults, o.SchedulingSlack = c.net, func(waits int) time.Duration { return time.Duration(waits) * time.Duration(c.delay.Load()) }
		})
		c.openAll()
		c.lead = c.leader()
		c.follower = c.lead%3 + 1
		c.propose(c.follower, "first")
		test(t, c)
	})
}

func TestDelaysReachAllReplicas(t *testing.T) {
	inStarvedReplicas(t, func(t *testing.T, c *starvedReplicas) {
		of := func(id uint64) raft.Delays {
			return raft.Delays{Scheduling: time.Duration(id) * time.Second, Sync: time.Millisecond, CoolingDown: true, PreviouslySlowedBy: raft.DutySlots}
		}
		for id, r := range c.running {
			r.host.ReportDelays(of(id))
		}
		const waited = electionTimeout / 4 // news waits only for a heartbeat
		time.Sleep(waited)
		for _, r := range c.running {
			reports := r.host.Lag().Delays
			for id := range c.running {
				require.Equal(t, of(id), reports[id].Delays)
				require.Positive(t, reports[id].Age)
			}
		}
		time.Sleep(10 * electionTimeout)
		require.Greater(t, c.running[c.follower].host.Lag().Delays[c.follower%3+1].Age, 9*electionTimeout, "passing it on makes no report younger")
	})
}

// Nobody reads anything for a while, and all timers run.
func TestStarvedReplicasKeepTheirLeader(t *testing.T) {
	inStarvedReplicas(t, func(t *testing.T, c *starvedReplicas) {
		time.Sleep(electionTimeout / 2) // until each has a heartbeat to repeat
		c.delay.Store(int64(electionTimeout))
		c.net.Isolate(c.lead)
		for range 30 {
			time.Sleep(electionTimeout / 10)
			for _, r := range c.running {
				leader, _ := r.Leader()
				require.Equal(t, c.lead, leader)
			}
		}
		require.Error(t, c.running[c.lead].Barrier(t.Context()), "a repeated answer confirms no read")
		time.Sleep(4 * electionTimeout)
		require.NotEqual(t, c.lead, c.leader(), "the delay explains no longer silence")
	})
}

func TestStarvedFollowerProposesWithoutHeartbeats(t *testing.T) {
	inStarvedReplicas(t, func(t *testing.T, c *starvedReplicas) {
		c.net.CutOneWay(c.lead, c.follower)
		time.Sleep(2 * electionTimeout)
		r := c.running[c.follower]
		leader, _ := r.Leader()
		require.Zero(t, leader)
		require.ErrorIs(t, r.Propose(t.Context(), []byte("dropped")), raft.ErrDropped)
		c.delay.Store(int64(20 * time.Millisecond))
		require.ErrorIs(t, r.Propose(t.Context(), []byte("renewal")), raft.ErrOutcomeUnknown)
		require.Equal(t, []string{"first", "renewal"}, c.running[c.lead].snapshotOfList())
	})
}

// The heir is still applying when it is told to take over.
func TestTransferToAReplicaThatHasEntriesToApply(t *testing.T) {
	inStarvedReplicas(t, func(t *testing.T, c *starvedReplicas) {
		heir := c.running[c.follower].host.(*Replica).shards[0]
		var applying sync.WaitGroup
		applying.Add(1)
		heir.fsm.mu.Lock()
		seen := heir.fsm.onApplied
		heir.fsm.onApplied = func(tags []uint64, demand raft.Demand) {
			applying.Wait()
			seen(tags, demand)
		}
		heir.fsm.mu.Unlock()
		c.propose(c.lead, fmt.Sprint("to apply at ", c.follower))
		time.AfterFunc(electionTimeout/20, applying.Done)
		ctx, cancel := context.WithTimeout(t.Context(), electionTimeout/2)
		defer cancel()
		require.NoError(t, c.running[c.lead].Transfer(ctx, c.follower))
	})
}

// A leader without a quorum steps down in its term, and is still heard when it asks for votes.
func TestStarvedFollowerHearsNoLeaderInAMinority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := lab.NewPeerFaults(1)
		c := newSimulatedReplicas(t, 5, func(o *Config) {
			o.Faults, o.SchedulingSlack = net, func(waits int) time.Duration { return time.Duration(waits) * electionTimeout / 20 }
		})
		c.openAll()
		lead := c.leader()
		follower := lead%5 + 1
		c.propose(follower, "first")
		for id := range c.running {
			if id != lead && id != follower {
				net.Isolate(id)
			}
		}
		time.Sleep(4 * electionTimeout)
		for range 30 {
			time.Sleep(electionTimeout / 10)
			require.False(t, c.running[follower].InContact())
		}
	})
}

// With a long election timeout, heartbeats are many ticks apart.
func TestPunctualHeartbeatsCauseNoProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const election = 3 * time.Second
		var asked [4]atomic.Int64 // on an idle follower, only a repeat asks for the delay of one wakeup
		c := newSimulatedReplicas(t, 3, func(o *Config) {
			count := &asked[o.ReplicaID]
			o.ElectionTimeout, o.SchedulingSlack = election, func(wakeups int) time.Duration {
				if wakeups == 1 {
					count.Add(1)
				}
				return 0
			}
		})
		c.openAll()
		c.propose(c.leader(), "first")
		time.Sleep(election)
		follower := &asked[c.leader()%3+1]
		follower.Store(0)
		time.Sleep(3 * election)
		require.Zero(t, follower.Load())
	})
}
