package discovery_test

import (
	"context"
	"crypto/sha256"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func remoteCaller() *link.Caller { return &link.Caller{Host: "remote", MaxClients: 10} }

func dialerOf(in *testcluster.Node) link.Dial {
	return func(context.Context) (link.Stream, error) {
		return simtest.DialRemote(context.Background(), in.Node, remoteCaller(), new(sync.WaitGroup))
	}
}

// connect opens a Go client that is no instance, with a link to in.
func connect(in *testcluster.Node, o quorumlock.Options) (*quorumlock.Node, error) {
	return connectRemote(in.Cluster.T, o, link.Route{Dial: dialerOf(in)})
}

func connectRemote(t testing.TB, o quorumlock.Options, route link.Route) (*quorumlock.Node, error) {
	n, err := simtest.ConnectClient(testenv.Within(t, time.Minute), o, route)
	if err == nil {
		t.Cleanup(func() { require.NoError(t, n.Close()) })
	}
	return n, err
}

// Nothing tells a remote holder that all instances were replaced, so its lease must end within the grace period.
func TestRemoteLeasesEndBeforeTheNextClusterGrants(t *testing.T) {
	testenv.SkipSlow(t)
	for name, c := range map[string]struct{ ttl, election, limit time.Duration }{
		"defaults":              {0, 0, 10 * time.Second},
		"long TTL":              {30 * time.Second, 0, 10 * time.Second},
		"long election timeout": {30 * time.Second, 3 * time.Second, 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, ctx, limit := testcluster.New(t, testcluster.Discover(0)), testenv.Within(t, time.Hour), c.limit
				d.Configure = func(o *quorumlock.Options) { o.SessionTTL, o.ElectionTimeout = c.ttl, c.election }
				in, rule := d.Grow(3).Running()[0], "must be at most "+limit.String()
				service := simtest.ServiceCaller(in.Node, remoteCaller())
				client, err := connect(in, quorumlock.Options{SessionTTL: limit})
				require.NoError(t, err)

				_, err = connect(in, quorumlock.Options{SessionTTL: limit + time.Second})
				require.ErrorIs(t, err, quorumlock.ErrOptions)
				require.ErrorContains(t, err, rule)
				_, err = client.OpenSession(ctx, quorumlock.TTL(limit+time.Second))
				require.ErrorIs(t, err, quorumlock.ErrOptions)
				require.ErrorContains(t, err, rule)
				_, _, err = service.Open(ctx, "python", limit+time.Second)
				require.ErrorContains(t, err, rule)

				hold, err := client.Acquire(ctx, "go")
				require.NoError(t, err)
				var leaseEnds []time.Time
				for _, ttl := range []time.Duration{0, limit} { // 0 is the default
					id, _, err := service.Open(ctx, "python", ttl)
					require.NoError(t, err)
					sent := time.Now()
					grant, err := service.Acquire(ctx, id, "python/"+ttl.String(), time.Second, []quorumlock.AcquireOption(nil))
					require.NoError(t, err)
					leaseEnds = append(leaseEnds, sent.Add(grant.Lease))
				}
				d.Terminate(d.Running()...)
				d.Configure = func(o *quorumlock.Options) { o.SessionTTL, o.ElectionTimeout = limit, c.election }
				d.Add(3)[0].Hold("go")
				require.ErrorIs(t, hold.Err(), quorumlock.ErrLost)
				for _, end := range leaseEnds {
					require.Negative(t, time.Until(end))
				}
			})
		})
	}
}

// The holder behind a RemoteClient session, such as quorumlock run, relies on its lock for the lock delay after each
// Validate. No survivor carries that delay into the next cluster, so it must end within the grace period.
func TestLockDelayOfARemoteClientEndsBeforeTheNextClusterGrants(t *testing.T) {
	testenv.SkipSlow(t)
	for name, c := range map[string]struct {
		ttl, election, limit time.Duration
		atGoClient           bool
	}{
		"defaults":              {0, 0, 10 * time.Second, false},
		"long TTL":              {30 * time.Second, 0, 10 * time.Second, false},
		"long election timeout": {30 * time.Second, 3 * time.Second, 15 * time.Second, false},
		"at a Go client":        {30 * time.Second, 0, 10 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, ctx := testcluster.New(t, testcluster.Discover(0)), testenv.Within(t, time.Hour)
				d.Configure = func(o *quorumlock.Options) { o.SessionTTL, o.ElectionTimeout = c.ttl, c.election }
				node := d.Grow(3).Running()[0].Node
				if c.atGoClient {
					var err error
					node, err = connect(d.Running()[0], quorumlock.Options{})
					require.NoError(t, err)
				}
				_, err := node.Acquire(ctx, "local", quorumlock.LockDelay(time.Hour))
				require.NoError(t, err, "the limit is for remote holders only")
				session, err := node.OpenSession(ctx, quorumlock.RemoteClient())
				require.NoError(t, err)

				reliedUntil := make(map[string]time.Time)
				for _, delay := range []time.Duration{c.limit, c.limit + time.Millisecond, 2 * c.limit} {
					name, pinged := delay.String(), time.Now()
					hold, err := session.Acquire(ctx, name, quorumlock.LockDelay(delay))
					if err != nil {
						require.ErrorIs(t, err, quorumlock.ErrInvalid)
						require.ErrorContains(t, err, name+": must be at most "+c.limit.String())
						continue
					}
					require.NoError(t, hold.Validate(ctx))
					reliedUntil[name] = pinged.Add(delay)
				}
				d.Kill(d.Running()...)
				d.Configure = func(o *quorumlock.Options) { o.SessionTTL, o.ElectionTimeout = c.limit, c.election }
				next := d.Add(3)[0]
				for name, end := range reliedUntil {
					next.Hold(name)
					require.Negative(t, time.Until(end), "two holders with a lock delay of %s", name)
				}
				require.Len(t, reliedUntil, 1)
				require.Contains(t, reliedUntil, c.limit.String())
			})
		})
	}
}

func TestLimitOnLockDelayAppliesThroughTheSessionOfAHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, ctx := testcluster.New(t, testcluster.Discover(1)).Up().Running()[0], testenv.Within(t, time.Hour)
		route := link.Route{Dial: dialerOf(in), Identity: &link.Identity{Secret: make([]byte, sha256.Size)}}
		first, err := connectRemote(t, quorumlock.Options{}, route)
		require.NoError(t, err)
		session, err := first.OpenSession(ctx, quorumlock.RemoteClient())
		require.NoError(t, err)
		requireLimited := func(hold *quorumlock.Hold) {
			t.Helper()
			_, err := hold.Session().Acquire(ctx, "long", quorumlock.LockDelay(time.Minute))
			require.ErrorContains(t, err, "must be at most 10s", hold.Name())
		}
		for _, name := range []string{"strict", quorumlock.FastPrefix + "name"} {
			hold, err := session.Acquire(ctx, name)
			require.NoError(t, err)
			requireLimited(hold)
		}
		require.NoError(t, first.Detach(ctx))
		second, err := connectRemote(t, quorumlock.Options{}, route)
		require.NoError(t, err)
		require.Len(t, second.Resumed(), 1)
		requireLimited(second.Resumed()[0])
	})
}

func TestSurvivorCoversALeaseThatOutlastsTheFoundersGrace(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		d.Configure = func(o *quorumlock.Options) { o.SessionTTL = time.Minute }
		founder := d.Running()[0]
		others := d.Grow(4).Except(founder)
		heal := d.Partition(founder) // so that only the other survivor knows the lock
		time.Sleep(4 * time.Second)
		hold := others[0].Hold("name")
		time.Sleep(time.Second)
		leaseEnd := time.Now().Add(hold.Remaining())
		d.Kill(others[:3]...)
		time.Sleep(5 * time.Second)
		heal()
		_, err := founder.Acquire(testenv.Within(t, time.Hour), "name")
		require.NoError(t, err)
		require.Negative(t, time.Until(leaseEnd))
	})
}

// A remote client has the default TTL, whatever that of the instances is.
func TestShortTTLDoesNotShortenTheGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, start := testcluster.New(t, testcluster.Discover(0)), time.Now()
		d.Configure = func(o *quorumlock.Options) { o.SessionTTL = 5 * time.Second }
		d.Add(1)[0].Hold("name")
		require.Greater(t, time.Since(start), quorumlock.DefaultSessionTTL+2*time.Second)
	})
}

func TestRemoteClientFindsTheVotersAmongManyInstances(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(16)).Up()
		var listed atomic.Pointer[[]*testcluster.Node]
		var dials atomic.Int64
		listed.Store(new(d.Except()))
		client, err := connectRemote(t, quorumlock.Options{}, link.Route{Dial: func(ctx context.Context) (link.Stream, error) {
			all := *listed.Load()
			return dialerOf(all[int(dials.Add(1))*3%len(all)])(ctx)
		}})
		require.NoError(t, err)
		before, err := client.Acquire(testenv.Within(t, time.Second), "name")
		require.NoError(t, err)

		d.Kill(d.Voters()[:3]...)
		listed.Store(new(d.Except()))
		<-before.Done()
		after, err := client.Acquire(testenv.Within(t, stopTime+40*time.Second), "name")
		require.NoError(t, err)
		require.Greater(t, after.Token(), before.Token())
	})
}

// The lock service relies on this to send its callers elsewhere.
func TestCallAtACutOffVoterIsCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(3)).Up()
		ctx, cancel := door.Core(d.Running()[1].Node).WithQuorum(testenv.Within(t, 10*time.Second))
		defer cancel()
		require.NoError(t, ctx.Err())
		d.Partition(d.Running()[1])
		<-ctx.Done()
		require.ErrorIs(t, context.Cause(ctx), quorumlock.ErrNoQuorum)
	})
}
