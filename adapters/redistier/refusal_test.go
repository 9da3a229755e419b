package redistier

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/redistest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func dial(t *testing.T, s *redistest.Server, o rueidis.ClientOption) rueidis.Client {
	o.InitAddress = []string{s.Address}
	c, err := rueidis.NewClient(o)
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

func TestCluster(t *testing.T) {
	_, bus, _ := net.SplitHostPort(testenv.FreeAddresses(t, 1)[0])
	server := redistest.Start(t, "--cluster-enabled", "yes", "--cluster-port", bus, "--cluster-announce-ip", "127.0.0.1")
	admin, ctx := dial(t, server, rueidis.ClientOption{ForceSingleClient: true}), soon(t)
	do(t, admin, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	testenv.Eventually(t, "the cluster serves", func() bool {
		info, _ := do(t, admin, "CLUSTER", "INFO").ToString()
		return strings.Contains(info, "cluster_state:ok")
	})
	cluster := dial(t, server, rueidis.ClientOption{})

	for _, prefix := range []string{"", "{}{locks}:", "{locks:", "}locks{"} {
		_, err := New(map[string]rueidis.Client{"eu-1": cluster}, Options{Prefix: prefix})
		require.ErrorIs(t, err, quorumlock.ErrInvalid, prefix)
		require.ErrorContains(t, err, "eu-1")
		require.ErrorContains(t, err, "Redis Cluster")
	}

	_, err := lockerOver(t, admin, slow).TryAcquire(ctx, "name")
	require.ErrorContains(t, err, "CROSSSLOT", "a client that does not know that it talks to a cluster")

	tagged := lockerOver(t, cluster, Options{Prefix: "{locks}:", TTL: time.Hour})
	one, err := tagged.Acquire(ctx, "one")
	require.NoError(t, err)
	_, err = tagged.Acquire(ctx, "two")
	require.NoError(t, err)
	_, err = tagged.TryAcquire(ctx, "one")
	require.ErrorIs(t, err, quorumlock.ErrHeld)
	before := one.(*hold).leaseExpiry.Load()
	tagged.shards[0].renewAll(ctx)
	require.Greater(t, one.(*hold).leaseExpiry.Load(), before)
	require.NoError(t, tagged.Shutdown(ctx))
}

// restricted returns a Locker whose user has all keys and commands, changed by rules. It has no channels by default.
func restricted(t *testing.T, redis *primary, o Options, rules ...string) *Locker {
	do(t, redis.connect(t), append([]string{"ACL", "SETUSER", "app", "reset", "resetchannels", "on", ">test", "~*", "+@all"}, rules...)...)
	l, err := New(map[string]rueidis.Client{"a": dial(t, redis.server.Load(), rueidis.ClientOption{Username: "app", Password: "test"})}, o)
	require.NoError(t, err)
	t.Cleanup(l.cancel)
	return l
}

func acquireLater(ctx context.Context, l *Locker) <-chan error {
	ended := make(chan error, 1)
	go func() {
		_, err := l.Acquire(ctx, "name")
		ended <- err
	}()
	return ended
}

func requireRefusedSubscribe(t *testing.T, err error) {
	t.Helper()
	require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
	require.ErrorContains(t, err, "NOPERM")
	require.ErrorContains(t, err, "&quorumlock:*")
}

func TestARefusedSubscribeFailsTheFirstAcquire(t *testing.T) {
	for name, rules := range map[string][]string{"no channels": nil, "no commands": {"allchannels", "-@pubsub"}} {
		t.Run(name, func(t *testing.T) {
			l, ctx := restricted(t, start(t), slow, rules...), soon(t)
			_, err := l.Acquire(ctx, "name")
			requireRefusedSubscribe(t, err)
			_, err = l.TryAcquire(ctx, "name")
			require.NoError(t, err, "it needs no channel")
			require.NoError(t, l.Shutdown(ctx))
		})
	}
}

func TestChannelsAreRevokedAndGranted(t *testing.T) {
	redis, ctx := start(t), soon(t)
	admin, l := redis.connect(t), restricted(t, redis, Options{TTL: time.Second}, "&quorumlock:*")
	do(t, admin, "SET", "quorumlock:lock:name", "another's", "EX", "3600")
	ended := acquireLater(ctx, l)
	waiters(t, admin, "name", 1)
	do(t, admin, "ACL", "SETUSER", "app", "resetchannels")
	requireRefusedSubscribe(t, <-ended)

	do(t, admin, "ACL", "SETUSER", "app", "&quorumlock:*")
	testenv.Eventually(t, "Acquire works again", func() bool {
		_, err := l.Acquire(ctx, "other")
		return err == nil
	})
}

// The release succeeds, and the first waiter has the lock when it asks again.
func TestARefusedPublishLosesNoWaiter(t *testing.T) {
	redis, ctx := start(t), soon(t)
	admin, waiter := redis.connect(t), redis.locker(t, slow)
	h, err := restricted(t, redis, slow).TryAcquire(ctx, "name")
	require.NoError(t, err)
	ended := acquireLater(ctx, waiter)
	waiters(t, admin, "name", 1)
	require.NoError(t, h.Release(ctx))
	_, err = waiter.TryAcquire(ctx, "name")
	require.ErrorIs(t, err, quorumlock.ErrHeld)
	do(t, admin, "CLIENT", "KILL", "TYPE", "pubsub") // it asks after a reconnect, as it would after the TTL
	require.NoError(t, <-ended)
}

func TestALossNamesTheRefusedRenewal(t *testing.T) {
	l, ctx := restricted(t, start(t), slow, "-script"), soon(t)
	h, err := l.TryAcquire(ctx, "name")
	require.NoError(t, err)
	l.shards[0].renewAll(ctx)
	h.(*hold).leaseExpiry.Store(0)
	require.ErrorIs(t, h.Err(), quorumlock.ErrSessionExpired)
	require.ErrorContains(t, h.Err(), "NOPERM")
}

func TestANilClientIsRefused(t *testing.T) {
	_, err := New(map[string]rueidis.Client{"a": nil}, Options{})
	require.ErrorIs(t, err, quorumlock.ErrInvalid)
}
