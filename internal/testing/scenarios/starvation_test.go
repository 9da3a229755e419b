package scenarios

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

const (
	busyDelay = 80 * time.Millisecond
	reaction  = 3 * time.Second // within which a slow replica hands over
)

// A starvedSim is five replicas whose scheduling delays the test sets. Replica 1 leads at first.
type starvedSim struct {
	*simtest.Sim
	t       *testing.T
	nodes   map[uint64]*quorumlock.Node
	logs    map[uint64]*testenv.Lines
	delayOf atomic.Pointer[func(id uint64) time.Duration]
}

func inStarvedSim(t *testing.T, test func(t *testing.T, x *starvedSim)) {
	x := &starvedSim{logs: make(map[uint64]*testenv.Lines)}
	x.starve(0)
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		id := o.ReplicaID
		x.logs[id] = new(testenv.Lines)
		o.Logger = slog.New(slog.NewTextHandler(x.logs[id], &slog.HandlerOptions{Level: slog.LevelDebug}))
		probe.InstallSchedulingDelay(o, func() time.Duration { return (*x.delayOf.Load())(id) })
	}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		x.Sim, x.t, x.nodes = s, t, nodes
		s.Alter(func() { s.Lead(1) })
		simtest.Elapse(time.Second)
		test(t, x)
	})
}

// starve gives these replicas a delay, and the others none.
func (x *starvedSim) starve(delay time.Duration, ids ...uint64) {
	delays := make(map[uint64]time.Duration)
	for _, id := range ids {
		delays[id] = delay
	}
	x.starveBy(func(id uint64) time.Duration { return delays[id] })
}

func (x *starvedSim) starveBy(delay func(id uint64) time.Duration) { x.delayOf.Store(&delay) }

func (x *starvedSim) leader() (replica, term uint64) {
	x.Mu.Lock()
	replica = x.Leader
	x.Mu.Unlock()
	return replica, x.nodes[replica].Status().Groups[0].Term
}

// termsIn returns how many terms begin in a time.
func (x *starvedSim) termsIn(d time.Duration) uint64 {
	_, before := x.leader()
	simtest.Elapse(d)
	synctest.Wait()
	_, after := x.leader()
	return after - before
}

// holdInAllSlots has replica 4 hold fast locks.
func (x *starvedSim) holdInAllSlots() (holds []*quorumlock.Hold) {
	for i := range 40 {
		holds = append(holds, simtest.Acquired(x.t, x.nodes[4], fmt.Sprint("fast/", i, "/")))
	}
	require.NotContains(x.t, x.owners(), uint64(0))
	return holds
}

func (x *starvedSim) owners() (owners [shard.Slots]uint64) {
	synctest.Wait()
	for slot := range owners {
		owners[slot] = simtest.SlotOwner(x.nodes[4], slot)
	}
	return owners
}

func (x *starvedSim) warnings(id uint64) string {
	return strings.Join(x.nodes[id].Status().Warnings, "\n")
}

func TestStarvedLeaderHandsOver(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		x.starve(busyDelay, 1)
		require.Zero(t, x.termsIn(700*time.Millisecond))
		x.starve(0)
		require.Zero(t, x.termsIn(10*time.Second), "a burst moves nothing")
		require.Empty(t, x.warnings(1))

		x.starve(busyDelay, 1, 2, 3, 5)
		require.EqualValues(t, 1, x.termsIn(reaction))
		leader, _ := x.leader()
		require.EqualValues(t, 4, leader, "the only fast one")
		require.Equal(t, busyDelay, x.nodes[1].Status().SchedulingDelay)
		require.Equal(t, "this process is starved of CPU: its goroutines wait 80ms to run. Give it more CPU, or less load", x.warnings(1))
		require.Empty(t, x.warnings(4))
		require.Contains(t, x.logs[1].String(), `starved of CPU: bound its busy goroutines, or give it more CPU" delay=80ms`)

		x.starve(0)
		require.Zero(t, x.termsIn(time.Minute))
		require.Empty(t, x.warnings(1))
		require.Contains(t, x.logs[1].String(), "no longer starved")
	})
}

func TestStarvedReplicaThatServesNoReadsIsUnreachable(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		x.starve(500*time.Millisecond, 3)
		simtest.Elapse(15 * time.Second)
		require.Equal(t, quorumlock.HealthOK, x.nodes[1].Status().Health.Level, "its reads succeed")

		x.Alter(func() { x.Replicas[3].Paused = true })
		simtest.Acquired(t, x.nodes[1], "not applied")
		simtest.Elapse(9 * time.Second)
		for id, n := range x.nodes {
			h := n.Status().Health
			require.Equal(t, 4, h.Reachable, "replica %d", id)
			require.Contains(t, h.Summary, "it is starved of CPU, and has served no read for")
		}

		x.Alter(func() { x.Replicas[3].Paused = false })
		simtest.Elapse(9 * time.Second)
		require.Equal(t, quorumlock.HealthOK, x.nodes[1].Status().Health.Level)
	})
}

func TestNothingMovesIfAllAreStarved(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		x.holdInAllSlots()
		before := x.owners()
		x.starveBy(func(id uint64) time.Duration { return 12 * time.Millisecond << (5 - id) })
		require.Zero(t, x.termsIn(2*time.Minute))
		require.Equal(t, before, x.owners())
	})
}

func connectClients(t *testing.T, x *starvedSim, count int) (closeAll func()) {
	l := simtest.NewLinks(x.nodes)
	var clients []*quorumlock.Node
	for range count {
		client, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{}, l.Dial)
		require.NoError(t, err)
		clients = append(clients, client)
	}
	return func() {
		for _, client := range clients {
			require.NoError(t, client.Close())
		}
		l.Serving.Wait()
	}
}

func TestNothingMovesIfClientsOverloadMostReplicas(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		defer connectClients(t, x, 32)()
		x.holdInAllSlots()
		before := x.owners()
		for range 3 { // the load comes in waves
			x.starve(busyDelay, 1, 2, 4, 5)
			require.Zero(t, x.termsIn(reaction))
			x.starve(busyDelay, 1)
			require.Zero(t, x.termsIn(reaction))
		}
		require.Equal(t, before, x.owners())
		require.EqualValues(t, 1, x.termsIn(3*reaction), "only the leader stays slow")
	})
}

func TestNothingMovesToAnOlderVersion(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		report := func(id uint64, yes bool) { x.Alter(func() { x.Replicas[id].Unreporting = !yes }) }
		for id := range x.nodes {
			report(id, false)
		}
		simtest.Elapse(10 * time.Second)
		x.starve(busyDelay, 1)
		require.Zero(t, x.termsIn(20*time.Second))
		report(3, true)
		require.EqualValues(t, 1, x.termsIn(reaction))
		leader, _ := x.leader()
		require.EqualValues(t, 3, leader)
	})
}

// Whoever leads is saturated by that.
func TestLoadThatFollowsTheLeaderCausesNoPingPong(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		x.starveBy(func(id uint64) time.Duration {
			x.Mu.Lock()
			defer x.Mu.Unlock()
			if id == x.Leader {
				return busyDelay
			}
			return 0
		})
		require.EqualValues(t, 1, x.termsIn(30*time.Second))
		simtest.Elapse(10 * time.Minute)
		require.LessOrEqual(t, x.termsIn(10*time.Minute), uint64(5), "the attempts become rare")
	})
}

func TestLeaderWithASlowDiskHandsOver(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		x.holdInAllSlots()
		before := x.owners()
		write := func(leader, others, lasts time.Duration) (terms uint64) {
			const every = 100 * time.Millisecond
			for range lasts / every {
				x.Synced(1, leader)
				for id := uint64(2); id <= 5; id++ {
					x.Synced(id, others)
				}
				terms += x.termsIn(every)
			}
			return terms
		}
		require.Zero(t, write(8*time.Millisecond, time.Millisecond/2, 10*time.Second), "too little to gain")
		require.Zero(t, write(90*time.Millisecond, 30*time.Millisecond, 10*time.Second), "all disks are slow")
		require.Zero(t, write(time.Millisecond, time.Millisecond, 2*time.Second))
		require.Zero(t, write(50*time.Millisecond, time.Millisecond, 700*time.Millisecond)+x.termsIn(10*time.Second), "old syncs prove nothing")
		require.EqualValues(t, 1, write(50*time.Millisecond, time.Millisecond, reaction))
		require.Contains(t, x.warnings(1), "a sync takes 50ms")
		require.Equal(t, before, x.owners(), "slots need no disk")
	})
}

func TestStarvedOwnerHandsOverItsSlots(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		holds := x.holdInAllSlots()
		owner := x.owners()[0]
		x.starve(busyDelay, owner)
		simtest.Elapse(reaction)
		after := x.owners()
		require.NotEqual(t, owner, after[0])
		require.Equal(t, slices.Repeat(after[:1], shard.Slots), after[:])
		if testenv.Short(t) {
			return // the rest simulates minutes
		}
		x.starve(0)
		simtest.Elapse(4 * limits.SlotIdleElectionTimeouts * quorumlock.DefaultElectionTimeout)
		require.Equal(t, after, x.owners(), "the tier does not return")
		for _, h := range holds {
			require.NoError(t, h.Validate(simtest.Soon(t)))
		}
	})
}

func TestStarvedReplicaIsNoFirstOwner(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		first := simtest.SlotOrder(x.nodes[4])[0]
		x.starve(busyDelay, first)
		simtest.Elapse(reaction)
		x.holdInAllSlots()
		require.NotContains(t, x.owners(), first)
	})
}

func TestClientLeavesASlowReplica(t *testing.T) {
	for name, c := range map[string]struct {
		addresses int
		reaches   []uint64
		want      uint64
	}{
		"past another slow one":  {3, []uint64{3, 4, 2}, 4},
		"not with one address":   {1, []uint64{4}, 2},
		"not without connection": {3, nil, 2},
	} {
		t.Run(name, func(t *testing.T) {
			inStarvedSim(t, func(t *testing.T, x *starvedSim) {
				l := simtest.NewLinks(x.nodes)
				defer l.Serving.Wait()
				l.Way.SetReachable(2)
				client, err := simtest.ConnectClient(simtest.Soon(t), quorumlock.Options{}, link.Route{Dial: l.Dial, Addresses: func() int { return c.addresses }})
				require.NoError(t, err)
				defer client.Close()
				h := simtest.Acquired(t, client, "job")
				l.Way.SetReachable(c.reaches...)
				x.starve(busyDelay, 2, 3)
				simtest.Elapse(2 * reaction)
				require.Equal(t, c.want, client.Status().Link)
				simtest.Elapse(time.Minute)
				require.Equal(t, c.want, client.Status().Link)
				require.NoError(t, h.Validate(simtest.Soon(t)))
			})
		})
	}
}

// Each acknowledgement comes after more than the 4.5 s that a renewal at the usual time leaves.
func TestStarvedHolderRenewsEarlier(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		h := simtest.Acquired(t, x.nodes[2], "job")
		x.starve(650*time.Millisecond, 2)
		simtest.Elapse(2 * reaction)
		for i := range 10 {
			x.Pause(2, true)
			simtest.Elapse(6 * time.Second)
			x.Pause(2, false)
			simtest.Elapse(3*time.Second + time.Duration(i)*250*time.Millisecond)
			require.NoError(t, h.Err())
		}
	})
}

func TestLostHoldSaysThatItsProcessWasStarved(t *testing.T) {
	for delay, want := range map[time.Duration]string{
		0:               `not renewed in time: no quorum`,
		busyDelay:       `not renewed in time: no quorum.*; this process was also starved of CPU: its goroutines waited 80ms to run$`,
		time.Second / 2: `not renewed in time: no quorum.*; this process was also starved of CPU: its goroutines waited 500ms to run$`,
		time.Second:     `not renewed in time: this process was starved of CPU, or stopped: its goroutines waited up to 1s to run$`,
	} {
		inStarvedSim(t, func(t *testing.T, x *starvedSim) {
			h := simtest.Acquired(t, x.nodes[2], "job")
			x.starve(delay, 2)
			x.Cut(2)
			<-h.Done()
			require.Regexp(t, want, h.Err().Error())
			require.Equal(t, delay > 0, strings.Contains(h.Err().Error(), "starved"))
			for _, matched := range []error{quorumlock.ErrLost, quorumlock.ErrSessionExpired, quorumlock.ErrNoQuorum} {
				require.ErrorIs(t, h.Err(), matched)
			}
			require.ErrorAs(t, h.Err(), new(*quorumlock.NoQuorumError))
		})
	}
}

func TestStarvedClientSaysSo(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		var o quorumlock.Options
		probe.InstallSchedulingDelay(&o, func() time.Duration { return 650 * time.Millisecond })
		l.Way.SetFaults(simtest.Slow(3 * time.Second)) // longer than a handshake may take otherwise
		client, err := simtest.OpenClient(simtest.Soon(t), o, l.Dial)
		require.NoError(t, err)
		defer client.Close()
		l.Way.SetFaults(lab.Faults{})
		simtest.Elapse(2 * reaction)
		require.Contains(t, client.Status().Warnings, "this process is starved of CPU: its goroutines wait 650ms to run. Give it more CPU, or less load")
	})
}

// A replica gathers its clients' renewals for most of the time that they can spare. A starved one needs that time itself.
func TestStarvedReplicaPassesRenewalsOnSooner(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		l := simtest.NewLinks(x.nodes)
		defer l.Serving.Wait()
		client := simtest.WatchClient(t, l, nil, 2)
		defer client.Close()
		holds := []*quorumlock.Hold{simtest.Acquired(t, client.Node, "job")}
		quiet := simtest.LeastRemaining(holds, 2*quorumlock.DefaultSessionTTL)
		x.starve(busyDelay, 2)
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		require.Greater(t, simtest.LeastRemaining(holds, 2*quorumlock.DefaultSessionTTL), quiet+6*busyDelay)
	})
}

func TestStarvedMinorityKeepsNoLeaderWithASlowDisk(t *testing.T) {
	inStarvedSim(t, func(t *testing.T, x *starvedSim) {
		defer connectClients(t, x, 32)()
		x.starve(busyDelay, 4, 5)
		simtest.Elapse(5 * time.Second)
		var handovers uint64
		for range 100 {
			x.Synced(1, 300*time.Millisecond)
			for id := uint64(2); id <= 5; id++ {
				x.Synced(id, time.Millisecond)
			}
			handovers += x.termsIn(100 * time.Millisecond)
		}
		require.EqualValues(t, 1, handovers)
	})
}
