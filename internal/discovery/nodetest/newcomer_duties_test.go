package discovery_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// withNewcomers founds a cluster and adds instances, which are newcomers for twice as long as the founding took.
func withNewcomers(t *testing.T, numOld, numNew int) (d *testcluster.Cluster, old, newcomers []*testcluster.Node) {
	d = testcluster.New(t, testcluster.Discover(numOld)).Up()
	old, newcomers = d.Running(), d.Add(numNew)
	for _, in := range newcomers {
		require.NoError(t, in.Ready(testenv.Within(t, 5*time.Second)))
	}
	return d, old, newcomers
}

// holdInEverySlot gives each instance a fast lock in every slot and as many strict ones. It returns a check that all are
// still held.
func holdInEverySlot(t *testing.T, instances ...*testcluster.Node) (requireHeld func()) {
	var holds []*quorumlock.Hold
	for _, in := range instances {
		for i, slot := 0, 0; slot < shard.Slots; i++ {
			if name := fmt.Sprint(in.Name, "-", i); shard.SlotOf(quorumlock.FastPrefix+name) == slot {
				holds = append(holds, in.Hold(name), in.Hold(quorumlock.FastPrefix+name))
				slot++
			}
		}
	}
	return func() {
		t.Helper()
		for _, hold := range holds {
			require.NoError(t, hold.Err(), hold.Name())
			require.NoError(t, hold.Validate(testenv.Within(t, time.Minute)), hold.Name())
		}
	}
}

func slotsOwnedBy(instances ...*testcluster.Node) (n int) {
	synctest.Wait()
	for _, in := range instances {
		n += in.Stats().SlotsOwned
	}
	return n
}

func votingAmong(d *testcluster.Cluster, instances []*testcluster.Node) *testcluster.Node {
	voters := d.Voters()
	i := slices.IndexFunc(voters, func(in *testcluster.Node) bool { return slices.Contains(instances, in) })
	require.GreaterOrEqual(d.T, i, 0, "none of them votes")
	return voters[i]
}

func TestFailingNewcomersCostNoLockOfEitherTier(t *testing.T) {
	testenv.SkipSlow(t)
	for _, tt := range []struct {
		old, new   int
		hang, lead bool
	}{
		{old: 1, new: 4, hang: true}, {old: 2, new: 1}, {old: 2, new: 3, hang: true, lead: true}, {old: 3, new: 2},
	} {
		t.Run(fmt.Sprintf("%+v", tt), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, old, newcomers := withNewcomers(t, tt.old, tt.new)
				holdInEverySlot(t, newcomers[0]) // its requests choose the owners
				requireHeld := holdInEverySlot(t, old...)
				if tt.lead {
					require.NoError(t, old[0].Admin().TransferLeadership(testenv.Within(t, time.Minute), votingAmong(d, newcomers).Status().ReplicaID))
				}
				for _, in := range newcomers {
					in.Host.Freeze(tt.hang)
				}
				if !tt.hang {
					d.Crash(newcomers...)
				}
				time.Sleep(12 * time.Second) // longer than any lease
				requireHeld()
				d.Kill(newcomers...)
				d.AwaitHealthy(15 * time.Second)
				requireHeld()
			})
		})
	}
}

func TestNewcomerOwnsSlotsOnlyOnceProven(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		_, old, newcomers := withNewcomers(t, 1, 2) // only the newcomers are followers, which are otherwise preferred
		hold := old[0].Hold("fast/job")
		require.Zero(t, slotsOwnedBy(newcomers...))
		require.NoError(t, hold.Release(testenv.Within(t, time.Minute)))
		time.Sleep(3 * time.Minute) // the idle slot becomes vacant
		old[0].Hold("fast/job")
		require.Equal(t, 1, slotsOwnedBy(newcomers...))
	})
}

func TestNewcomerPassesItsSlotsOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, old, newcomers := withNewcomers(t, 2, 1)
		requireHeld := holdInEverySlot(t, old...)
		for _, in := range old {
			probe.MoveSlots(testenv.Within(t, time.Second), in.Node, newcomers[0].Status().ReplicaID)
		}
		require.NotZero(t, slotsOwnedBy(newcomers...))
		time.Sleep(2 * time.Second)
		require.Equal(t, shard.Slots, slotsOwnedBy(old...))
		requireHeld()
	})
}

// The votes shrink to one, which moves to the newcomer only when no other instance is left.
func TestLeavingVotersPreferProvenSuccessors(t *testing.T) {
	for _, numOld := range []int{2, 4} {
		t.Run(fmt.Sprint(numOld), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, _, newcomers := withNewcomers(t, numOld, 1)
				requireHeld := holdInEverySlot(t, newcomers...)
				for range numOld {
					leader := d.Voters()[0]
					require.NotEqual(t, newcomers[0].Name, leader.Name)
					require.Zero(t, slotsOwnedBy(newcomers...))
					d.Terminate(leader)
					requireHeld()
				}
			})
		})
	}
}

// A retiring voter still votes, so its one successor is worth another attempt.
func TestRetiringVoterRetriesItsOnlySuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(0))
		var refusing atomic.Bool
		d.Configure = func(o *quorumlock.Options) {
			platform := &probe.Overrides(o).Platform
			dial := platform.Dial
			platform.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				if refusing.Load() {
					return nil, syscall.ECONNREFUSED
				}
				return dial(ctx, address)
			}
		}
		voter := d.Grow(2).Voters()[0]
		requireHeld := holdInEverySlot(t, d.Except(voter)...)
		engine, ctx := probe.Engine(voter.Node, 0), testenv.Within(t, time.Minute)
		var fault sync.WaitGroup
		defer fault.Wait()
		fault.Go(func() {
			for len(engine.Members()) < 2 && ctx.Err() == nil {
				time.Sleep(time.Millisecond)
			}
			refusing.Store(true)
			time.Sleep(500 * time.Millisecond)
			refusing.Store(false)
		})
		d.Terminate(voter)
		requireHeld()
	})
}
