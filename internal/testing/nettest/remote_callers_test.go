package nettest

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
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func remoteCaller() *link.Caller { return &link.Caller{Host: "remote", MaxClients: 10} }

// dialLink is a link.Dial to in.
func (in *instance) dialLink(context.Context) (link.Stream, error) {
	return simtest.DialRemote(context.Background(), in.Node, remoteCaller(), new(sync.WaitGroup))
}

// connect opens a Go client that is no instance, with a link to in.
func (in *instance) connect(o quorumlock.Options) (*quorumlock.Node, error) {
	return connectRemote(in.d.t, o, link.Route{Dial: in.dialLink})
}

func connectRemote(t *testing.T, o quorumlock.Options, route link.Route) (*quorumlock.Node, error) {
	n, err := simtest.ConnectClient(within(t, time.Minute), o, route)
	if err == nil {
		t.Cleanup(func() { require.NoError(t, n.Close()) })
	}
	return n, err
}

// Nothing tells a remote holder that all instances were replaced, so its lease must end within the grace period.
func TestRemoteLeasesEndBeforeTheNextClusterGrants(t *testing.T) {
	for name, c := range map[string]struct{ ttl, election, limit time.Duration }{
		"defaults":              {0, 0, 10 * time.Second},
		"long TTL":              {30 * time.Second, 0, 10 * time.Second},
		"long election timeout": {30 * time.Second, 3 * time.Second, 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, ctx, limit := newDeployment(t, newNetwork()), within(t, time.Hour), c.limit
				d.configure = func(o *quorumlock.Options) { o.SessionTTL, o.ElectionTimeout = c.ttl, c.election }
				in, rule := d.up(3).instances[0], "must be at most "+limit.String()
				service := link.HostSessions(in.Node, remoteCaller())
				client, err := in.connect(quorumlock.Options{SessionTTL: limit})
				require.NoError(t, err)

				_, err = in.connect(quorumlock.Options{SessionTTL: limit + time.Second})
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
				d.stop(d.instances...)
				d.configure = func(o *quorumlock.Options) { o.SessionTTL, o.ElectionTimeout = limit, c.election }
				d.add(3)[0].hold("go")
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
				d, ctx := newDeployment(t, newNetwork()), within(t, time.Hour)
				d.configure = func(o *quorumlock.Options) { o.SessionTTL, o.ElectionTimeout = c.ttl, c.election }
				node := d.up(3).instances[0].Node
				if c.atGoClient {
					var err error
					node, err = d.instances[0].connect(quorumlock.Options{})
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
				d.kill(d.instances...)
				d.configure = func(o *quorumlock.Options) { o.SessionTTL, o.ElectionTimeout = c.limit, c.election }
				next := d.add(3)[0]
				for name, end := range reliedUntil {
					next.hold(name)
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
		in, ctx := newDeployment(t, newNetwork()).up(1).instances[0], within(t, time.Hour)
		route := link.Route{Dial: in.dialLink, Identity: &link.Identity{Secret: make([]byte, sha256.Size)}}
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

func TestInstancesRejectAClientOfAnEarlierRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var o quorumlock.Options
		probe.Tune(&o, protocol.LevelForInstances-1, 0)
		_, err := newDeployment(t, newNetwork()).up(1).instances[0].connect(o)
		require.ErrorIs(t, err, quorumlock.ErrDenied)
		require.ErrorContains(t, err, "upgrade the client")
	})
}

func TestSurvivorCoversALeaseThatOutlastsTheFoundersGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(1)
		d.configure = func(o *quorumlock.Options) { o.SessionTTL = time.Minute }
		founder := d.instances[0]
		others := d.up(4).except(founder)
		heal := d.partition(founder) // so that only the other survivor knows the lock
		time.Sleep(4 * time.Second)
		hold := others[0].hold("name")
		time.Sleep(time.Second)
		leaseEnd := time.Now().Add(hold.Remaining())
		d.kill(others[:3]...)
		time.Sleep(5 * time.Second)
		heal()
		_, err := founder.Acquire(within(t, time.Hour), "name")
		require.NoError(t, err)
		require.Negative(t, time.Until(leaseEnd))
	})
}

// A remote client has the default TTL, whatever that of the instances is.
func TestShortTTLDoesNotShortenTheGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, start := newDeployment(t, newNetwork()), time.Now()
		d.configure = func(o *quorumlock.Options) { o.SessionTTL = 5 * time.Second }
		d.add(1)[0].hold("name")
		require.Greater(t, time.Since(start), quorumlock.DefaultSessionTTL+2*time.Second)
	})
}

func TestRemoteClientFindsTheVotersAmongManyInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(16)
		var listed atomic.Pointer[[]*instance]
		var dials atomic.Int64
		listed.Store(new(d.except()))
		client, err := connectRemote(t, quorumlock.Options{}, link.Route{Dial: func(ctx context.Context) (link.Stream, error) {
			all := *listed.Load()
			return all[int(dials.Add(1))*3%len(all)].dialLink(ctx)
		}})
		require.NoError(t, err)
		before, err := client.Acquire(within(t, time.Second), "name")
		require.NoError(t, err)

		d.kill(d.voters()[:3]...)
		listed.Store(new(d.except()))
		<-before.Done()
		after, err := client.Acquire(within(t, 40*time.Second), "name")
		require.NoError(t, err)
		require.Greater(t, after.Token(), before.Token())
	})
}

// The lock service relies on this to send its callers elsewhere.
func TestCallAtACutOffVoterIsCanceled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDeployment(t, newNetwork()).up(3)
		ctx, cancel := link.WithQuorum(within(t, 10*time.Second), d.instances[1].Node)
		defer cancel()
		require.NoError(t, ctx.Err())
		d.partition(d.instances[1])
		<-ctx.Done()
		require.ErrorIs(t, context.Cause(ctx), quorumlock.ErrNoQuorum)
	})
}
