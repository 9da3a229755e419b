package discovery_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// holdFor takes locks in a session of their own.
func holdFor(in *testcluster.Node, ttl time.Duration, name string, opts ...quorumlock.AcquireOption) *quorumlock.Hold {
	in.Cluster.T.Helper()
	hold, err := sessionFor(in, ttl).Acquire(testenv.Within(in.Cluster.T, time.Minute), name, opts...)
	require.NoError(in.Cluster.T, err)
	return hold
}

func sessionFor(in *testcluster.Node, ttl time.Duration, opts ...quorumlock.SessionOption) *quorumlock.Session {
	in.Cluster.T.Helper()
	s, err := in.OpenSession(testenv.Within(in.Cluster.T, time.Minute), append(opts, quorumlock.TTL(ttl))...)
	require.NoError(in.Cluster.T, err)
	return s
}

// requireFreeAt checks that each lock is granted within a second after its time, or after now if that is later.
func requireFreeAt(in *testcluster.Node, times map[string]time.Time) {
	t := in.Cluster.T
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

func requireTaken(in *testcluster.Node, names ...string) {
	in.Cluster.T.Helper()
	for _, name := range names {
		_, err := in.Acquire(testenv.Within(in.Cluster.T, 200*time.Millisecond), name)
		require.ErrorIs(in.Cluster.T, err, context.DeadlineExceeded, name)
	}
}

func TestFoundingKeepsTheGuaranteesOfASurvivor(t *testing.T) {
	for name, instances := range map[string]int{"directories survive": 4, "no directory survives": 7} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, ctx := testcluster.New(t, testcluster.Discover(0)), testenv.Within(t, time.Hour)
				d.Configure = func(o *quorumlock.Options) { o.Groups = 2 }
				survivors := append(d.Grow(instances).Except(d.Voters()...), d.Voters()...)
				holder, rival, old := survivors[0], survivors[1], survivors[0].Status().ClusterID
				const limit = stopTime + 50*time.Second
				free := map[string]time.Time{}
				var now time.Time

				holdFor(holder, time.Hour, "max hold", quorumlock.MaxHold(limit*8/7))
				free["max hold"] = time.Now().Add(limit - time.Millisecond)
				free["min hold"], free["min hold, released"] = time.Now().Add(limit), time.Now().Add(limit)
				holder.Hold("min hold", quorumlock.MinHold(limit))
				require.NoError(t, holdFor(holder, time.Hour, "min hold, released", quorumlock.MinHold(limit)).Session().Close(ctx))
				revoked := holder.Hold("min hold, revoked", quorumlock.MinHold(time.Hour))
				require.NoError(t, rival.Admin().ForceRelease(ctx, revoked.Name(), revoked.Token(), quorumlock.Audit{By: "test", Reason: "test"}))
				retained := holder.Hold("min hold, released and revoked", quorumlock.MinHold(time.Hour))
				require.NoError(t, retained.Release(ctx))
				require.NoError(t, rival.Admin().ForceRelease(ctx, retained.Name(), retained.Token(), quorumlock.Audit{By: "test", Reason: "test"}))
				overdue := holder.Hold("overdue", quorumlock.MaxHold(2*time.Second), quorumlock.LockDelay(time.Hour))
				<-overdue.Done()
				require.ErrorIs(t, overdue.Release(ctx), quorumlock.ErrMaxHold)
				linger := []quorumlock.AcquireOption{quorumlock.Linger(time.Hour), quorumlock.LockDelay(5 * time.Second)}
				require.NoError(t, holdFor(holder, time.Hour, "idle", linger...).Release(ctx))
				cached := holdFor(holder, time.Hour, "cached", linger...)
				require.NoError(t, cached.Release(ctx))
				cached, err := cached.Session().Acquire(ctx, "cached", linger...)
				require.NoError(t, err)
				set, err := sessionFor(holder, time.Hour).AcquireAll(ctx, []string{"a", "b", "c", "d", "e"})
				require.NoError(t, err)
				require.Zero(t, set.Token(), "the set must span both groups")
				remote, err := sessionFor(holder, time.Hour, quorumlock.RemoteClient()).Acquire(ctx, "remote", quorumlock.LockDelay(5*time.Second))
				require.NoError(t, err)
				kept, expired := holdFor(holder, 3*time.Minute, "kept"), holder.Hold("expired", quorumlock.LockDelay(stopTime+40*time.Second))
				inOutage, inGrace := holdFor(holder, time.Hour, "outage", quorumlock.LockDelay(time.Hour)), holdFor(holder, time.Hour, "grace")

				lost := d.Except(holder, rival)
				d.Crash(lost...)
				require.Error(t, inOutage.Release(testenv.Within(t, time.Second)))
				free["kept"] = time.Now().Add(kept.Remaining())
				<-expired.Done()
				free["expired"] = time.Now().Add(stopTime + 40*time.Second)
				d.Delete(lost...)
				<-inGrace.Done()
				time.Sleep(time.Second)
				require.ErrorIs(t, inGrace.Release(ctx), quorumlock.ErrLost)
				awaitNewCluster(d, old, time.Minute)
				requireFreeAt(rival, map[string]time.Time{"outage": now, "grace": now, "idle": now, "overdue": now, revoked.Name(): now, retained.Name(): now})

				requireTaken(rival, append(set.Names(), "cached", "remote")...)
				free["cached"], free["remote"] = time.Now().Add(5*time.Second), time.Now().Add(5*time.Second)
				require.ErrorIs(t, set.Release(ctx), quorumlock.ErrLost)
				require.ErrorIs(t, cached.Release(ctx), quorumlock.ErrLost)
				require.NoError(t, remote.Session().Close(ctx))
				for _, name := range set.Names() {
					free[name] = now
				}
				require.Greater(t, time.Until(free["max hold"]), time.Second, "the limits must outlast the founding")
				requireFreeAt(rival, free)
			})
		})
	}
}

func TestSurvivorFreesOnlyItsOwnHoldAfterTwoFoundings(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d, ctx := testcluster.New(t, testcluster.Discover(5)).Up(), testenv.Within(t, time.Hour)
		a, b := d.Running()[0], d.Running()[1]
		holdFor(d.Running()[2], time.Hour, "with the dead", quorumlock.Shared())
		holdFor(b, time.Hour, "shared", quorumlock.Shared())
		last := holdFor(a, time.Hour, "counted", quorumlock.Limit(2))
		holds := []*quorumlock.Hold{
			holdFor(a, time.Hour, "with the dead", quorumlock.Shared()), holdFor(a, time.Hour, "shared", quorumlock.Shared()),
			holdFor(a, time.Hour, "counted", quorumlock.Limit(2)), holdFor(a, time.Hour, "alone"),
		}
		for range 2 {
			old := a.Status().ClusterID
			d.Kill(d.Except(a, b)...)
			d.Add(3)
			awaitNewCluster(d, old, 2*time.Minute)
		}
		requireTaken(a, "alone")
		for _, hold := range append(holds, holds...) {
			require.ErrorIs(t, hold.Release(ctx), quorumlock.ErrLost)
		}
		requireFreeAt(a, map[string]time.Time{"alone": {}})
		requireTaken(a, "with the dead", "shared", "counted")

		require.ErrorIs(t, last.Release(ctx), quorumlock.ErrLost)
		d.Terminate(b)
		d.AwaitHealthy(time.Minute)
		requireFreeAt(a, map[string]time.Time{"shared": {}, "counted": {}})
	})
}

// An instance whose node has stopped still accepts a founding until it is closed, and its report replaces the directories.
func TestFoundingKeepsTheGuaranteesOfAStoppedNode(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(5)).Up()
		holder, rival := d.Running()[0], d.Running()[1]
		holdFor(holder, time.Hour, "lease")
		holder.Hold("delay", quorumlock.LockDelay(time.Hour))
		old := rival.Hold("old cluster")
		door.Core(holder.Node).SessionManager().Fail(quorumlock.ErrClosed)
		d.Kill(d.Except(holder, rival)...)
		requireLostWithin(t, time.Minute, old)
		time.Sleep(stopTime)
		holdFor(rival, time.Hour, "new cluster")
		requireTaken(rival, "lease", "delay")
	})
}
