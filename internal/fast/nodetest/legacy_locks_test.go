package fast_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// An upgradeSim is a simulated cluster of four groups that begins at a feature level without the fast tier.
type upgradeSim struct {
	*simtest.Sim
	t     *testing.T
	ctx   context.Context
	nodes map[uint64]*quorumlock.Node
}

func inUpgradeSim(t *testing.T, level byte, test func(t *testing.T, x *upgradeSim)) {
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		o.Groups = 4
		probe.Tune(o, level, 0)
	},
		func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			x := &upgradeSim{s, t, ctx, nodes}
			simtest.AwaitFeatureLevel(t, nodes, level)
			test(t, x)
		})
}

// strict acquires a name in the strict tier, as a version without the fast tier does.
func (x *upgradeSim) strict(id uint64, name string, options ...quorumlock.AcquireOption) *quorumlock.Hold {
	s, err := x.nodes[id].OpenSession(x.ctx, quorumlock.TTL(time.Minute))
	require.NoError(x.t, err)
	h, err := tryStrict(x.ctx, s, name, options...)
	require.NoError(x.t, err)
	return h
}

func (x *upgradeSim) restart(ids ...uint64) {
	for _, id := range ids {
		require.NoError(x.t, x.nodes[id].Close())
		o := x.Options(id)
		o.Groups = 4
		x.nodes[id] = x.Open(x.t, o)
	}
	for _, id := range ids {
		require.NoError(x.t, x.nodes[id].Ready(x.ctx))
	}
}

// upgrade stops the replicas, or else all five, and starts them as this release.
func (x *upgradeSim) upgrade(ids ...uint64) {
	if ids == nil {
		ids = x.IDs()
	}
	for _, id := range ids {
		require.NoError(x.t, x.nodes[id].Close())
	}
	x.restart(ids...)
}

// foreignName returns a fast name whose strict lock is in another group than the lock of its slot.
func (x *upgradeSim) foreignName() string {
	for i := 0; ; i++ {
		if name := fmt.Sprint("fast/", i); shard.GroupOf(name, 4) != shard.GroupOf(shard.SlotName(shard.SlotOf(name)), 4) {
			return name
		}
	}
}

func TestLegacyTokensKeepGrowing(t *testing.T) {
	inUpgradeSim(t, 3, func(t *testing.T, x *upgradeSim) {
		name := x.foreignName()
		var old *quorumlock.Hold
		for range 50 {
			old = x.strict(2, name)
			require.NoError(t, old.Release(x.ctx))
		}
		x.upgrade()
		h, err := x.nodes[1].TryAcquire(x.ctx, name)
		require.NoError(t, err)
		require.Greater(t, h.Token(), old.Token())
	})
}

// A replica that is cut off during the upgrade neither halts nor loses its lease.
func TestLegacyHolderOutlivesTheUpgrade(t *testing.T) {
	inUpgradeSim(t, 3, func(t *testing.T, x *upgradeSim) {
		old := x.strict(5, x.foreignName())
		x.Cut(5)
		x.upgrade(1, 2, 3, 4)
		_, err := x.nodes[1].TryAcquire(x.ctx, old.Name())
		require.NoError(t, old.Err())
		require.ErrorIs(t, err, quorumlock.ErrHeld)
		for i := range 4 * shard.Slots {
			_, err := x.nodes[1].TryAcquire(x.ctx, fmt.Sprint("fast/unrelated/", i))
			require.NoError(t, err)
		}
		h, err := x.nodes[1].Acquire(x.ctx, old.Name())
		require.NoError(t, err)
		require.ErrorIs(t, old.Err(), quorumlock.ErrLost)
		require.Greater(t, h.Token(), old.Token())
	})
}

func TestLegacyTermsAreKept(t *testing.T) {
	const term = 40 * time.Second
	for kind, leave := range map[string]func(x *upgradeSim) *quorumlock.Hold{
		"LockDelay": func(x *upgradeSim) *quorumlock.Hold { return x.strict(2, x.foreignName(), quorumlock.LockDelay(term)) },
		"MinHold": func(x *upgradeSim) *quorumlock.Hold {
			h := x.strict(2, x.foreignName(), quorumlock.MinHold(term))
			require.NoError(x.t, h.Release(x.ctx))
			return h
		},
	} {
		for fate, disturb := range map[string]func(x *upgradeSim, owner uint64){
			"stays":      func(*upgradeSim, uint64) {},
			"restarts":   func(x *upgradeSim, owner uint64) { x.restart(owner) },
			"hands over": func(x *upgradeSim, owner uint64) { require.NoError(x.t, x.nodes[owner].Shutdown(x.ctx)) },
		} {
			t.Run(kind+", the owner "+fate, func(t *testing.T) {
				inUpgradeSim(t, 3, func(t *testing.T, x *upgradeSim) {
					start := time.Now()
					old := leave(x)
					x.upgrade()
					_, err := x.nodes[1].TryAcquire(x.ctx, old.Name())
					require.ErrorIs(t, err, quorumlock.ErrHeld)
					synctest.Wait()
					owner := simtest.SlotOwner(x.nodes[1], shard.SlotOf(old.Name()))
					disturb(x, owner)
					disturbed := time.Now()

					h, err := x.nodes[owner%5+1].Acquire(x.ctx, old.Name())
					require.NoError(t, err)
					require.GreaterOrEqual(t, time.Since(start), term)
					require.Less(t, time.Since(disturbed), term+2*time.Second)
					require.Greater(t, h.Token(), old.Token())
				})
			})
		}
	}
}

// A replica that has not replayed one group does not know its strict locks, so it must not serve a slot of another group.
func TestSlotOwnerFirstBootsInEveryGroup(t *testing.T) {
	inUpgradeSim(t, 3, func(t *testing.T, x *upgradeSim) {
		old := x.strict(5, x.foreignName())
		x.Cut(5)
		x.upgrade(1, 2, 3, 4)
		behind := x.All(4)[shard.GroupOf(old.Name(), 4)]
		setPaused := func(paused bool) { behind.Alter(func() { behind.Replicas[1].Paused = paused }) }
		require.NoError(t, x.nodes[1].Close())
		setPaused(true)
		o := x.Options(1)
		o.Groups = 4
		x.nodes[1] = x.Open(t, o)

		acquired := make(chan error, 1)
		go func() {
			acquired <- fast.ProbeAcquireSlot(probe.Parts(x.nodes[1]).SlotOwner, shard.SlotOf(old.Name()))
		}()
		simtest.Elapse(quorumlock.DefaultElectionTimeout)
		setPaused(false)
		require.NoError(t, <-acquired)
		_, err := x.nodes[2].TryAcquire(x.ctx, old.Name())
		require.NoError(t, old.Err())
		require.ErrorIs(t, err, quorumlock.ErrHeld)
	})
}

func TestLegacyLockDelayOutlivesARestore(t *testing.T) {
	for _, level := range []byte{3, 8, 10} {
		inUpgradeSim(t, level, func(t *testing.T, x *upgradeSim) {
			const delay = 40 * time.Second
			old := x.strict(2, x.foreignName(), quorumlock.LockDelay(delay))
			backup, info := simtest.BackupOf(t, x.nodes[1])
			require.EqualValues(t, level, info.Level)

			_, restored := simtest.OpenRestored(t, 2, backup, 4, simlog.Faults{})
			defer simtest.CloseAll(t, restored)
			require.NoError(t, restored[1].Ready(x.ctx))
			require.Equal(t, wire.FloorVersion, restored[1].Status().Level)
			ready := time.Now()
			h, err := restored[1].Acquire(x.ctx, old.Name())
			require.NoError(t, err)
			require.Greater(t, time.Since(ready), delay-time.Second)
			require.Greater(t, h.Token(), old.Token())
			require.NotEmpty(t, restored[1].Status().ClusterID)
			require.NotEqual(t, x.nodes[1].Status().ClusterID, restored[1].Status().ClusterID)
		})
	}
}

// A slot that is older than a raise of the feature level follows it, and keeps its holds.
func TestSlotFollowsTheFeatureLevel(t *testing.T) {
	const before = wire.Version - 1
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		if probe.Imitate(o, before, wire.Version); o.ReplicaID == 5 {
			probe.Imitate(o, before, before)
		}
	}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		owner, slot := probe.Parts(nodes[1]).SlotOwner, shard.SlotOf("fast/job")
		require.NoError(t, fast.ProbeAcquireSlot(owner, slot))
		h := simtest.Acquired(t, nodes[1], "fast/job")
		levelOfSlot := func() (level byte) {
			fast.ProbeSlotAt(owner, slot).View(func(state lockfsm.View) { level = state.FeatureLevel() })
			return level
		}
		require.EqualValues(t, before, levelOfSlot())
		require.NoError(t, nodes[5].Close())
		o := s.Options(5)
		probe.Imitate(&o, before, wire.Version)
		nodes[5] = s.Open(t, o)
		testenv.Eventually(t, "the slot's level rises", func() bool { return levelOfSlot() == wire.Version })
		require.NoError(t, h.Validate(simtest.Soon(t)))
	})
}

// tryStrict tries to acquire any name in the strict tier, as a version without the fast tier does.
func tryStrict(ctx context.Context, s *quorumlock.Session, name string, options ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	h, _, err := door.Session(s).AcquireInGroup(ctx, session.AcquireArgs{Name: name, Options: session.OptionsOf(options)}, false)
	return (*quorumlock.Hold)(h), err
}
