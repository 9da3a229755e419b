package redistier

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/redistest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

const patience = testenv.Patience

func soon(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}

// A primary is a name behind which another server may stand later.
type primary struct {
	server atomic.Pointer[redistest.Server]
}

func start(t *testing.T) *primary {
	p := new(primary)
	p.server.Store(redistest.Start(t))
	return p
}

func (p *primary) connect(t *testing.T) rueidis.Client {
	c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{"primary"}, ForceSingleClient: true,
		DialCtxFn: func(ctx context.Context, _ string, d *net.Dialer, _ *tls.Config) (net.Conn, error) {
			return d.DialContext(ctx, "tcp", p.server.Load().Address)
		}})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

// locker returns what a process has.
func (p *primary) locker(t *testing.T, o Options) *Locker { return lockerOver(t, p.connect(t), o) }

// lockerOver returns a Locker once it has subscribed. Until then, a release passes over its waiters.
func lockerOver(t *testing.T, c rueidis.Client, o Options) *Locker {
	l, err := New(map[string]rueidis.Client{"a": c}, o)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = l.Shutdown(ctx)
	})
	testenv.Eventually(t, "the locker subscribes", func() bool {
		channels, err := do(t, c, "PUBSUB", "CHANNELS").AsStrSlice()
		return err == nil && slices.Contains(channels, l.shards[0].channel)
	})
	return l
}

func do(t *testing.T, c rueidis.Client, command ...string) rueidis.RedisResult {
	r := c.Do(soon(t), c.B().Arbitrary(command...).Build())
	if err := r.Error(); !rueidis.IsRedisNil(err) {
		require.NoError(t, err)
	}
	return r
}

// lasting has no lock end with its lease, however busy the machine is: five election timeouts are the lease of whoever grants fast ones.
func lasting(o *quorumlock.Options) {
	o.ElectionTimeout = 500 * time.Millisecond
}

// waiters waits until so many wait for a name.
func waiters(t *testing.T, c rueidis.Client, name string, n int64) {
	require.Eventually(t, func() bool {
		got, err := do(t, c, "ZCARD", "quorumlock:queue:"+name).AsInt64()
		return err == nil && got == n
	}, patience, time.Millisecond)
}

// The same program runs on Redis and on quorumlock.
func TestSameVerbs(t *testing.T) {
	redis := start(t)
	cluster := testcluster.Locktest(t, locktest.Config{Replicas: 3, Options: lasting})
	for name, locks := range map[string][2]Locks{
		"redis":      {redis.locker(t, Options{Owner: "one", TTL: time.Hour}), redis.locker(t, Options{Owner: "two", TTL: time.Hour})},
		"quorumlock": {FromNode(cluster.Node(1)), FromNode(cluster.Node(2))},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := soon(t)
			one, two := locks[0], locks[1]
			first, err := one.Acquire(ctx, "name")
			require.NoError(t, err)
			require.Equal(t, "name", first.Name())
			require.NoError(t, first.Err())
			require.Positive(t, first.Remaining())
			held, cancel := first.Context(ctx)
			defer cancel()
			require.NoError(t, held.Err())

			_, err = two.TryAcquire(ctx, "name")
			require.ErrorIs(t, err, quorumlock.ErrHeld)
			require.True(t, quorumlock.Retryable(err))
			brief, stop := context.WithTimeout(ctx, 50*time.Millisecond)
			defer stop()
			_, err = two.Acquire(brief, "name")
			require.ErrorIs(t, err, context.DeadlineExceeded)
			_, err = two.Acquire(ctx, "")
			require.ErrorIs(t, err, quorumlock.ErrInvalid)
			require.ErrorIs(t, two.Do(ctx, "name", nil), quorumlock.ErrInvalid)

			require.NoError(t, first.Release(ctx))
			require.NoError(t, first.Release(ctx), "again")
			<-first.Done()
			<-held.Done()
			require.Equal(t, quorumlock.ErrNotHeld, first.Err())
			require.Equal(t, quorumlock.ErrNotHeld, context.Cause(held))
			require.Zero(t, first.Remaining())

			require.NoError(t, two.Do(ctx, "name", func(ctx context.Context, token fencing.Token) error {
				require.Greater(t, token, first.Token())
				_, err := one.TryAcquire(ctx, "name")
				require.ErrorIs(t, err, quorumlock.ErrHeld)
				return ctx.Err()
			}))
			again, err := one.TryAcquire(ctx, "name")
			require.NoError(t, err)
			require.NoError(t, again.Release(ctx))
		})
	}
}

// The TTL is so long that only a message can wake a waiter in time.
var slow = Options{TTL: time.Hour}

func TestWaitersAreServedInOrder(t *testing.T) {
	redis := start(t)
	admin, ctx := redis.connect(t), soon(t)
	processes := []*Locker{redis.locker(t, slow), redis.locker(t, slow), redis.locker(t, slow)}
	first, err := processes[0].Acquire(ctx, "name")
	require.NoError(t, err)
	const n = 9
	served := make(chan int, n)
	for i := range n {
		go func() {
			_ = processes[i%3].Do(ctx, "name", func(context.Context, fencing.Token) error {
				served <- i
				return nil
			})
		}()
		waiters(t, admin, "name", int64(i+1))
	}
	_, err = processes[1].TryAcquire(ctx, "name")
	require.ErrorIs(t, err, quorumlock.ErrHeld)
	require.NoError(t, first.Release(ctx))
	for i := range n {
		require.Equal(t, i, <-served)
	}
}

// An uninterruptedClient finishes each command, so that a canceled waiter has always heard who holds the lock.
type uninterruptedClient struct{ rueidis.Client }

func (c uninterruptedClient) Do(ctx context.Context, cmd rueidis.Completed) rueidis.RedisResult {
	return c.Client.Do(context.WithoutCancel(ctx), cmd)
}

// A wait that ends leaves nothing, and the one behind it is served.
func TestAWaitThatEndsLeavesNothing(t *testing.T) {
	redis := start(t)
	admin, ctx := redis.connect(t), soon(t)
	one, two := redis.locker(t, slow), lockerOver(t, uninterruptedClient{redis.connect(t)}, slow)
	first, err := one.Acquire(ctx, "name")
	require.NoError(t, err)
	canceled, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() {
		_, err := two.Acquire(canceled, "name")
		ended <- err
	}()
	waiters(t, admin, "name", 1)
	cancel()
	err = <-ended
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, quorumlock.ErrHeld)
	waiters(t, admin, "name", 0)
	require.NoError(t, first.Err())
	require.NoError(t, first.Release(ctx))
	next, err := two.TryAcquire(ctx, "name")
	require.NoError(t, err)
	require.NoError(t, next.Release(ctx))
	keys, err := do(t, admin, "KEYS", "*").AsStrSlice()
	require.NoError(t, err)
	require.Empty(t, keys)
}

// Whoever was cut off asks again, and has missed no grant.
func TestAWaiterOutlivesItsConnections(t *testing.T) {
	redis := start(t)
	admin, ctx := redis.connect(t), soon(t)
	one, two := redis.locker(t, slow), redis.locker(t, slow)
	first, err := one.Acquire(ctx, "name")
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- two.Do(ctx, "name", func(context.Context, fencing.Token) error { return nil }) }()
	waiters(t, admin, "name", 1)
	do(t, admin, "CLIENT", "KILL", "TYPE", "pubsub")
	require.NoError(t, first.Release(ctx))
	require.NoError(t, <-served)
}

// A holder that dies renews nothing: the next waiter has the lock once the lease is over,
// and the former holder knew before.
func TestAHolderThatDies(t *testing.T) {
	redis, ctx := start(t), soon(t)
	short := Options{TTL: 400 * time.Millisecond}
	one, two := redis.locker(t, short), redis.locker(t, short)
	first, err := one.Acquire(ctx, "name")
	require.NoError(t, err)
	one.shards[0].stopRenewals()
	next, err := two.Acquire(ctx, "name")
	require.NoError(t, err)
	require.ErrorIs(t, first.Err(), quorumlock.ErrLost)
	require.ErrorIs(t, first.Err(), quorumlock.ErrSessionExpired)
	<-first.Done()
	require.ErrorIs(t, first.Release(ctx), quorumlock.ErrLost)
	require.Greater(t, next.Token(), first.Token())
}

// More locks than one script renews are renewed by one round, and those that are gone are lost.
func TestRenewal(t *testing.T) {
	redis, ctx := start(t), soon(t)
	admin, l := redis.connect(t), redis.locker(t, slow)
	holds := make([]Hold, renewBatchSize+10)
	for i := range holds {
		var err error
		holds[i], err = l.TryAcquire(ctx, fmt.Sprint(i))
		require.NoError(t, err)
		do(t, admin, "PEXPIRE", fmt.Sprint("quorumlock:lock:", i), "600000")
	}
	do(t, admin, "DEL", "quorumlock:lock:7")
	do(t, admin, "SET", "quorumlock:lock:8", "another's")
	held, cancel := holds[7].Context(ctx)
	defer cancel()
	before := holds[0].(*hold).leaseExpiry.Load()
	l.shards[0].renewAll(ctx)
	require.Greater(t, holds[0].(*hold).leaseExpiry.Load(), before)
	for i, h := range holds {
		if i == 7 || i == 8 {
			require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
			continue
		}
		require.NoError(t, h.Err())
		left, err := do(t, admin, "PTTL", fmt.Sprint("quorumlock:lock:", i)).AsInt64()
		require.NoError(t, err)
		require.Greater(t, left, int64(600_000))
	}
	<-held.Done()
	require.ErrorIs(t, context.Cause(held), quorumlock.ErrLost)
	require.NoError(t, l.Shutdown(ctx))
	require.ErrorIs(t, holds[0].Err(), quorumlock.ErrClosed)
	left, err := do(t, admin, "KEYS", "quorumlock:lock:*").AsStrSlice()
	require.NoError(t, err)
	require.Equal(t, []string{"quorumlock:lock:8"}, left)
	_, err = l.Acquire(ctx, "name")
	require.ErrorIs(t, err, quorumlock.ErrClosed)
}

// The background renews without being asked.
func TestRenewalGoesOn(t *testing.T) {
	redis, ctx := start(t), soon(t)
	l := redis.locker(t, Options{TTL: 4 * time.Second}) // a busy machine may stand still for half of it
	h, err := l.Acquire(ctx, "name")
	require.NoError(t, err)
	first := h.(*hold).leaseExpiry.Load()
	require.Eventually(t, func() bool { return h.(*hold).leaseExpiry.Load() > first }, patience, time.Millisecond)
	require.NoError(t, h.Err())
}

// Processes of every version must look for a name at the same place. Another shard takes names, and
// moves none between the others.
func TestHomes(t *testing.T) {
	over := func(names ...string) *Locker {
		l := new(Locker)
		for _, name := range names {
			l.shards = append(l.shards, newShard(name, nil, "", Options{}))
		}
		return l
	}
	three, four := over("a", "b", "c"), over("a", "b", "c", "d")
	count := map[string]int{}
	for i := range 10_000 {
		name := fmt.Sprint("name/", i)
		before, after := three.shardOf(name).name, four.shardOf(name).name
		count[after]++
		if after != "d" {
			require.Equal(t, before, after)
		}
	}
	for shard, n := range count {
		require.InDelta(t, 2500, n, 250, shard)
	}
	homes := ""
	for i := range 16 {
		homes += four.shardOf(fmt.Sprint(i)).name
	}
	require.Equal(t, "babdcccdbacaccab", homes)
}

func TestOptionsAreChecked(t *testing.T) {
	_, err := New(nil, Options{})
	require.ErrorIs(t, err, quorumlock.ErrInvalid)
	_, err = New(map[string]rueidis.Client{"a": nil}, Options{TTL: time.Millisecond})
	require.ErrorIs(t, err, quorumlock.ErrInvalid)
}
