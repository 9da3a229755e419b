package redistier

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

// holders returns how many callers hold one lock at the same time when the machine that
// granted it fails.
func holders(t *testing.T, name string, one, two Locks, fail func()) (n int, first, second Hold) {
	ctx := soon(t)
	first, err := one.TryAcquire(ctx, name)
	require.NoError(t, err)
	fail()
	second, err = two.TryAcquire(ctx, name)
	if err != nil {
		require.ErrorIs(t, err, quorumlock.ErrHeld)
	}
	for _, h := range []Hold{first, second} {
		if h != nil && h.Err() == nil {
			n++
		}
	}
	return n, first, second
}

// The weaker promise. The primary dies before its replica has heard of the lock, and the replica
// becomes the primary.
func TestRedisHasTwoHoldersAfterAFailover(t *testing.T) {
	redis, replica, ctx := start(t), start(t), soon(t)
	old, admin := redis.server.Load(), replica.connect(t)
	one, two := redis.locker(t, slow), redis.locker(t, slow)
	host, port, _ := strings.Cut(old.Address, ":")
	do(t, admin, "REPLICAOF", host, port)
	known, err := one.TryAcquire(ctx, "known")
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		n, err := do(t, admin, "EXISTS", "quorumlock:lock:known").AsInt64()
		return err == nil && n == 1
	}, patience, time.Millisecond)
	do(t, admin, "REPLICAOF", host, "1") // where nobody listens: the link is cut

	n, first, second := holders(t, "report", one, two, func() {
		old.Kill()
		do(t, admin, "REPLICAOF", "NO", "ONE")
		redis.server.Store(replica.server.Load())
		for _, l := range []*Locker{one, two} {
			client := l.shards[0].client
			require.Eventually(t, func() bool { return client.Do(ctx, client.B().Ping().Build()).Error() == nil }, patience, time.Millisecond, "it connects anew")
		}
	})
	require.Equal(t, 2, n)
	require.Greater(t, second.Token(), first.Token(), "a store that checks tokens refuses the first")
	_, err = two.TryAcquire(ctx, "known")
	require.ErrorIs(t, err, quorumlock.ErrHeld, "the replica had this one")

	one.shards[0].renewAll(ctx)
	require.ErrorIs(t, first.Err(), quorumlock.ErrLost, "it learns of it at its next renewal")
	require.NoError(t, second.Err())
	require.NoError(t, known.Err())
}

// open returns a cluster that has a fast tier.
func open(t *testing.T) *locktest.Cluster {
	return testcluster.Locktest(t, locktest.Config{Options: lasting})
}

// The same fault in quorumlock's fast tier: the process dies that granted the lock from its memory. The lock is lost, and its holder
// knows that before anybody else has it.
func TestFastTierHasOneHolderAfterItsOwnersDeath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := open(t)
		ctx := soon(t)
		require.NoError(t, cluster.Node(1).Do(ctx, "fast/report", func(context.Context, fencing.Token) error { return nil }))
		var owner uint64
		for slot, err := range cluster.Node(1).List(ctx, "fast tier/") {
			require.NoError(t, err)
			owner = slot.Holders[0].Replica
		}
		others := slices.DeleteFunc(cluster.Replicas(), func(id uint64) bool { return id == owner })
		n, first, second := holders(t, "fast/report", FromNode(cluster.Node(others[0])), FromNode(cluster.Node(others[1])), func() {
			require.NoError(t, cluster.Crash(owner))
		})
		require.Equal(t, 1, n)
		require.ErrorIs(t, first.Err(), quorumlock.ErrLost)
		require.NoError(t, second.Err())
		require.Greater(t, second.Token(), first.Token())
	})
}

// The same fault does nothing to quorumlock.
func TestQuorumlockHasOneHolderAfterAFailover(t *testing.T) {
	for _, name := range []string{"report", "fast/report"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := open(t)
				leader, err := cluster.Leader(soon(t))
				require.NoError(t, err)
				others := slices.DeleteFunc(cluster.Replicas(), func(id uint64) bool { return id == leader })
				n, _, _ := holders(t, name, FromNode(cluster.Node(others[0])), FromNode(cluster.Node(others[1])), func() {
					require.NoError(t, cluster.Crash(leader)) // not KillLeader: by now, one of the callers may lead
				})
				require.Equal(t, 1, n)
			})
		})
	}
}
