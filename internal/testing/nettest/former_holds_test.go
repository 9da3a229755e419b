package nettest

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/node"
)

// holdFor takes locks in a session of their own.
func (in *instance) holdFor(ttl time.Duration, name string, opts ...quorumlock.AcquireOption) *quorumlock.Hold {
	in.d.t.Helper()
	hold, err := in.sessionFor(ttl).Acquire(within(in.d.t, time.Minute), name, opts...)
	require.NoError(in.d.t, err)
	return hold
}

func (in *instance) sessionFor(ttl time.Duration, opts ...quorumlock.SessionOption) *quorumlock.Session {
	in.d.t.Helper()
	s, err := in.OpenSession(within(in.d.t, time.Minute), append(opts, quorumlock.TTL(ttl))...)
	require.NoError(in.d.t, err)
	return s
}

// requireFreeAt checks that each lock is granted within a second after its time, or after now if that is later.
func (in *instance) requireFreeAt(times map[string]time.Time) {
	t := in.d.t
	var all sync.WaitGroup
	for name, at := range times {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), max(time.Until(at), 0)+time.Second)
			defer cancel()
			_, err := in.Acquire(ctx, name)
			assert.NoError(t, err, "%s is granted late", name)
			assert.LessOrEqual(t, time.Until(at), time.Duration(0), "%s is granted early", name)
		})
	}
	all.Wait()
}

func (in *instance) requireTaken(names ...string) {
	in.d.t.Helper()
	for _, name := range names {
		_, err := in.Acquire(within(in.d.t, 200*time.Millisecond), name)
		require.ErrorIs(in.d.t, err, context.DeadlineExceeded, name)
	}
}

func TestFoundingKeepsTheGuaranteesOfASurvivor(t *testing.T) {
	for name, instances := range map[string]int{"directories survive": 4, "no directory survives": 7} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, ctx := newDeployment(t, newNetwork()), within(t, time.Hour)
				d.configure = func(o *quorumlock.Options) { o.Groups = 2 }
				survivors := append(d.up(instances).except(d.voters()...), d.voters()...)
				holder, rival, old := survivors[0], survivors[1], survivors[0].Status().ClusterID
				const limit = 50 * time.Second
				free := map[string]time.Time{}
				var now time.Time

				holder.holdFor(time.Hour, "max hold", quorumlock.MaxHold(limit*8/7))
				free["max hold"] = time.Now().Add(limit - time.Millisecond)
				free["min hold"], free["min hold, released"] = time.Now().Add(limit), time.Now().Add(limit)
				holder.hold("min hold", quorumlock.MinHold(limit))
				require.NoError(t, holder.holdFor(time.Hour, "min hold, released", quorumlock.MinHold(limit)).Session().Close(ctx))
				revoked := holder.hold("min hold, revoked", quorumlock.MinHold(time.Hour))
				require.NoError(t, rival.Admin().ForceRelease(ctx, revoked.Name(), revoked.Token(), quorumlock.Audit{By: "test", Reason: "test"}))
				retained := holder.hold("min hold, released and revoked", quorumlock.MinHold(time.Hour))
				require.NoError(t, retained.Release(ctx))
				require.NoError(t, rival.Admin().ForceRelease(ctx, retained.Name(), retained.Token(), quorumlock.Audit{By: "test", Reason: "test"}))
				overdue := holder.hold("overdue", quorumlock.MaxHold(2*time.Second), quorumlock.LockDelay(time.Hour))
				<-overdue.Done()
				require.ErrorIs(t, overdue.Release(ctx), quorumlock.ErrMaxHold)
				linger := []quorumlock.AcquireOption{quorumlock.Linger(time.Hour), quorumlock.LockDelay(5 * time.Second)}
				require.NoError(t, holder.holdFor(time.Hour, "idle", linger...).Release(ctx))
				cached := holder.holdFor(time.Hour, "cached", linger...)
				require.NoError(t, cached.Release(ctx))
				cached, err := cached.Session().Acquire(ctx, "cached", linger...)
				require.NoError(t, err)
				set, err := holder.sessionFor(time.Hour).AcquireAll(ctx, []string{"a", "b", "c", "d", "e"})
				require.NoError(t, err)
				require.Zero(t, set.Token(), "the set must span both groups")
				remote, err := holder.sessionFor(time.Hour, quorumlock.RemoteClient()).Acquire(ctx, "remote", quorumlock.LockDelay(5*time.Second))
				require.NoError(t, err)
				kept, expired := holder.holdFor(70*time.Second, "kept"), holder.hold("expired", quorumlock.LockDelay(40*time.Second))
				inOutage, inGrace := holder.holdFor(time.Hour, "outage", quorumlock.LockDelay(time.Hour)), holder.holdFor(time.Hour, "grace")

				lost := d.except(holder, rival)
				d.crash(lost...)
				require.Error(t, inOutage.Release(within(t, time.Second)))
				free["kept"] = time.Now().Add(kept.Remaining())
				<-expired.Done()
				free["expired"] = time.Now().Add(40 * time.Second)
				d.delete(lost...)
				<-inGrace.Done()
				time.Sleep(time.Second)
				require.ErrorIs(t, inGrace.Release(ctx), quorumlock.ErrLost)
				d.awaitNewCluster(old, time.Minute)
				rival.requireFreeAt(map[string]time.Time{"outage": now, "grace": now, "idle": now, "overdue": now, revoked.Name(): now, retained.Name(): now})

				rival.requireTaken(append(set.Names(), "cached", "remote")...)
				free["cached"], free["remote"] = time.Now().Add(5*time.Second), time.Now().Add(5*time.Second)
				require.ErrorIs(t, set.Release(ctx), quorumlock.ErrLost)
				require.ErrorIs(t, cached.Release(ctx), quorumlock.ErrLost)
				require.NoError(t, remote.Session().Close(ctx))
				for _, name := range set.Names() {
					free[name] = now
				}
				require.Greater(t, time.Until(free["max hold"]), time.Second, "the limits must outlast the founding")
				rival.requireFreeAt(free)
			})
		})
	}
}

func TestSurvivorFreesOnlyItsOwnHoldAfterTwoFoundings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := newDeployment(t, newNetwork()).up(5), within(t, time.Hour)
		a, b := d.instances[0], d.instances[1]
		d.instances[2].holdFor(time.Hour, "with the dead", quorumlock.Shared())
		b.holdFor(time.Hour, "shared", quorumlock.Shared())
		last := a.holdFor(time.Hour, "counted", quorumlock.Limit(2))
		holds := []*quorumlock.Hold{
			a.holdFor(time.Hour, "with the dead", quorumlock.Shared()), a.holdFor(time.Hour, "shared", quorumlock.Shared()),
			a.holdFor(time.Hour, "counted", quorumlock.Limit(2)), a.holdFor(time.Hour, "alone"),
		}
		for range 2 {
			old := a.Status().ClusterID
			d.kill(d.except(a, b)...)
			d.add(3)
			d.awaitNewCluster(old, 2*time.Minute)
		}
		a.requireTaken("alone")
		for _, hold := range append(holds, holds...) {
			require.ErrorIs(t, hold.Release(ctx), quorumlock.ErrLost)
		}
		a.requireFreeAt(map[string]time.Time{"alone": {}})
		a.requireTaken("with the dead", "shared", "counted")

		require.ErrorIs(t, last.Release(ctx), quorumlock.ErrLost)
		d.stop(b)
		d.awaitHealthy(time.Minute)
		a.requireFreeAt(map[string]time.Time{"shared": {}, "counted": {}})
	})
}

// An instance whose node has stopped still accepts a founding until it is closed, and its report replaces the directories.
func TestFoundingKeepsTheGuaranteesOfAStoppedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(5)
		holder, rival := d.instances[0], d.instances[1]
		holder.holdFor(time.Hour, "lease")
		holder.hold("delay", quorumlock.LockDelay(time.Hour))
		old := rival.hold("old cluster")
		(*node.Node)(holder.Node).SessionManager().Fail(quorumlock.ErrClosed)
		d.kill(d.except(holder, rival)...)
		requireLostWithin(t, time.Minute, old)
		rival.holdFor(time.Hour, "new cluster")
		rival.requireTaken("lease", "delay")
	})
}
