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
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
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
			x.awaitLevel(level)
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

func (x *upgradeSim) restart(level byte, ids ...uint64) {
	for _, id := range ids {
		require.NoError(x.t, x.nodes[id].Close())
		o := x.Options(id)
		o.Groups = 4
		probe.Tune(&o, level, 0)
		x.nodes[id] = x.Open(x.t, o)
		require.NoError(x.t, x.nodes[id].Ready(x.ctx))
	}
}

func (x *upgradeSim) awaitLevel(level byte) {
	testenv.Eventually(x.t, "the level rises", func() bool { return x.nodes[1].Status().Level == int(level) })
	synctest.Wait()
}

func (x *upgradeSim) upgrade() {
	x.restart(wire.Version, 1, 2, 3, 4, 5)
	x.awaitLevel(wire.Version)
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

// The level rises once the last old replica is removed, which does not end its lease.
func TestLegacyHolderOutlivesItsRemoval(t *testing.T) {
	inUpgradeSim(t, 3, func(t *testing.T, x *upgradeSim) {
		x.restart(wire.Version, 1, 2, 3, 4)
		old := x.strict(5, x.foreignName())
		x.Cut(5)
		require.NoError(t, x.nodes[1].Admin().RemoveReplica(x.ctx, 5))
		x.awaitLevel(wire.Version)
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
			"restarts":   func(x *upgradeSim, owner uint64) { x.restart(wire.Version, owner) },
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

// A replica that knows the fast tier but not wire.AdvanceTokens must not be halted by one that does.
func TestLegacyTokensWaitForTheirLevel(t *testing.T) {
	inUpgradeSim(t, fast.LevelForFastTier, func(t *testing.T, x *upgradeSim) {
		x.restart(wire.Version, 1, 2, 3, 4)
		for i := range 4 * shard.Slots {
			_, err := x.nodes[5].TryAcquire(x.ctx, fmt.Sprint("fast/", i))
			require.NoError(t, err)
		}
		synctest.Wait()
		require.NoError(t, x.nodes[5].Status().Err)
	})
}

// tryStrict tries to acquire any name in the strict tier, as a version without the fast tier does.
func tryStrict(ctx context.Context, s *quorumlock.Session, name string, options ...quorumlock.AcquireOption) (*quorumlock.Hold, error) {
	h, _, err := door.Session(s).AcquireInGroup(ctx, session.AcquireArgs{Name: name, Options: session.OptionsOf(options)}, false)
	return (*quorumlock.Hold)(h), err
}
