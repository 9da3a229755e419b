package discovery_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A balancer dials its present targets in turn.
type balancer struct {
	targets  atomic.Pointer[[]*testcluster.Node]
	dials    atomic.Int64
	identity *link.Identity // of the clients that connect, or nil
}

func (b *balancer) set(targets ...*testcluster.Node) { b.targets.Store(&targets) }

func (b *balancer) dial(ctx context.Context) (link.Stream, error) {
	all := *b.targets.Load()
	if len(all) == 0 {
		return nil, errors.New("connection refused")
	}
	return dialerOf(all[int(b.dials.Add(1))%len(all)])(ctx)
}

// connect opens a Go client whose dialer knows of the given number of addresses.
func (b *balancer) connect(t *testing.T, o quorumlock.Options, addresses int) *quorumlock.Node {
	n, err := connectRemote(t, o, link.Route{Dial: b.dial, Addresses: func() int { return addresses }, Identity: b.identity})
	require.NoError(t, err)
	return n
}

// requireLost checks that hold has ended, now that next was granted.
func requireLost(t *testing.T, hold, next *quorumlock.Hold) {
	t.Helper()
	if start := time.Now(); hold.Err() == nil {
		<-hold.Done()
		t.Fatalf("two holders for %v, with the tokens %v and %v", time.Since(start), hold.Token(), next.Token())
	}
}

func TestWaitingAcquireObeysTheTTLLimitOfTheNextCluster(t *testing.T) {
	for _, name := range []string{"name", quorumlock.FastPrefix + "name"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net, b := simnet.New(simnet.Config{}), new(balancer)
				peers := testcluster.NewOn(t, testcluster.Simnet{Net: net, Domain: "peers"}, testcluster.Peers(3)).Up().Settle()
				leader, _ := peers.Roles()
				b.set(&testcluster.Node{Node: leader.Node})
				client := b.connect(t, quorumlock.Options{SessionTTL: time.Minute}, 3)
				b.set()
				peers.Each((*testcluster.Node).Stop)

				var hold *quorumlock.Hold
				acquired := make(chan error)
				go func() {
					var err error
					hold, err = client.Acquire(testenv.Within(t, 5*time.Minute), name)
					acquired <- err
				}()
				d := testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(3)).Up()
				b.set(d.Running()...)
				err := <-acquired
				if name == "name" {
					require.ErrorIs(t, err, quorumlock.ErrOptions)
					return
				}
				require.NoError(t, err) // the slot's lease limits that of a fast lock
				b.set()
				d.Terminate(d.Running()...)
				requireLost(t, hold, d.Add(3)[0].Hold(name))
			})
		})
	}
}

func TestConnectedClientObeysTheTTLLimitOfItsPresentReplica(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d, b := testcluster.New(t, testcluster.Discover(0)), new(balancer)
		d.Configure = func(o *quorumlock.Options) { o.SessionTTL, o.ElectionTimeout = 20*time.Second, 3*time.Second }
		old := d.Grow(1).Running()[0]
		b.set(old)
		client := b.connect(t, quorumlock.Options{SessionTTL: 15 * time.Second}, 1)
		s, err := client.OpenSession(testenv.Within(t, time.Minute))
		require.NoError(t, err)
		require.NoError(t, s.Close(testenv.Within(t, time.Minute)))

		d.Configure = func(o *quorumlock.Options) { o.ElectionTimeout = 2 * time.Second }
		b.set(d.Add(3)...)
		d.AwaitHealthy(time.Minute)
		d.Terminate(old)
		_, err = client.Admin().Members(testenv.Within(t, time.Minute))
		require.NoError(t, err)
		_, err = client.OpenSession(testenv.Within(t, time.Minute))
		require.ErrorIs(t, err, quorumlock.ErrOptions)
	})
}

// A rolling update raises SessionTTL. The updated instances are the voters, and only an earlier one survives.
func TestServiceLeaseEndsInTimeWhileSessionTTLRises(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d, ctx := testcluster.New(t, testcluster.Discover(1)).Up(), testenv.Within(t, time.Hour)
		d.Configure = func(o *quorumlock.Options) { o.SessionTTL = time.Minute }
		d.Grow(5).Terminate(d.Running()[0])
		d.Configure = nil
		survivor := d.Grow(1).Running()[5]
		voters := d.Voters()
		require.NotContains(t, voters, survivor)
		time.Sleep(time.Minute)
		service := simtest.ServiceCaller(voters[0].Node, remoteCaller())
		id, _, err := service.Open(ctx, "python", 0)
		require.NoError(t, err)
		sent := time.Now()
		grant, err := service.Acquire(ctx, id, "name", time.Second, []quorumlock.AcquireOption(nil))
		require.NoError(t, err)

		d.Kill(voters...)
		_, err = survivor.Acquire(ctx, "name")
		require.NoError(t, err)
		require.Negative(t, time.Until(sent.Add(grant.Lease)), "two holders")
	})
}

// The shortest and the longest TTL are both five election timeouts here, which is no whole number of milliseconds.
func TestServiceSessionOpensWithAFractionalElectionTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := testcluster.New(t, testcluster.Discover(0)), testenv.Within(t, time.Hour)
		d.Configure = func(o *quorumlock.Options) {
			o.ElectionTimeout = 7 * time.Second / 3
			o.SessionTTL = 5 * o.ElectionTimeout
		}
		service := simtest.ServiceCaller(d.Grow(1).Running()[0].Node, remoteCaller())
		for _, ttl := range []time.Duration{0, 11666 * time.Millisecond} {
			_, _, err := service.Open(ctx, "python", ttl)
			require.NoError(t, err, ttl)
		}
		_, _, err := service.Open(ctx, "python", 11667*time.Millisecond)
		require.ErrorContains(t, err, "must be at most")
		_, _, err = service.Open(ctx, "python", 11660*time.Millisecond)
		require.ErrorContains(t, err, "must be at least")
	})
}

// The client has one address, that of a load balancer.
func TestRemoteClientFollowsAFoundingThroughARoundRobinBalancer(t *testing.T) {
	testenv.SkipSlow(t)
	for _, size := range []int{5, 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, b := testcluster.New(t, testcluster.Discover(size)).Up(), new(balancer)
				b.set(d.Running()...)
				client := b.connect(t, quorumlock.Options{}, 1)
				old := d.Running()[0].Status().ClusterID
				b.set()
				d.Kill(d.Voters()[:3]...)
				d.Add(3)
				awaitNewCluster(d, old, 2*time.Minute)
				// In this order no voter is 4 to 7 places after another, so the older half of the client's last 8 attempts has
				// only instances without a replica.
				voters := d.Voters()
				others := d.Except(voters...)
				b.set(slices.Concat(voters[:4], others[:len(others)/2], voters[4:], others[len(others)/2:])...)
				_, err := client.Acquire(testenv.Within(t, 5*time.Minute), "name")
				require.NoError(t, err)
			})
		})
	}
}

// An instance without a replica shows that its cluster is running, and that cluster may be the client's.
func TestOneAddressOfAnotherDeploymentDoesNotCaptureAClient(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		net, b := simnet.New(simnet.Config{}), new(balancer)
		d, other := testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(9)).Up(), testcluster.NewOn(t, testcluster.Simnet{Net: net}, testcluster.Discover(1)).Up()
		voter, bystanders := d.Voters()[1], d.Except(d.Voters()...)[2:] // an older one takes the vote
		b.set(bystanders[0], bystanders[1], voter)
		client := b.connect(t, quorumlock.Options{}, 3)
		hold := bystanders[0].Hold("name")

		b.set(bystanders[0], bystanders[1], other.Running()[0]) // the voter's address is reused
		d.Terminate(voter)
		require.NotContains(t, d.Voters(), bystanders[0])
		require.NotContains(t, d.Voters(), bystanders[1])
		_, err := client.Acquire(testenv.Within(t, 2*time.Minute), "name")
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.NoError(t, hold.Err())

		b.set(d.Running()...)
		require.EventuallyWithT(t, func(c *assert.CollectT) { // until the client has reconnected, TryAcquire gives up at once
			_, err := client.TryAcquire(testenv.Within(t, time.Minute), "name")
			assert.ErrorIs(c, err, quorumlock.ErrHeld)
		}, time.Minute, time.Second)
	})
}

func TestResumableClientFollowsAFoundingThroughABalancer(t *testing.T) {
	testenv.SkipSlow(t)
	for _, mode := range []string{"running", "restarted"} {
		t.Run(mode, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, b := testcluster.New(t, testcluster.Discover(12)).Up(), new(balancer)
				id := &link.Identity{Secret: bytes.Repeat([]byte{7}, 32)}
				id.Remember = func(cluster []byte) error { id.Cluster = cluster; return nil }
				b.identity = id
				b.set(d.Running()...)
				client := b.connect(t, quorumlock.Options{}, 1)
				hold, err := client.Acquire(testenv.Within(t, time.Minute), "name")
				require.NoError(t, err)
				if mode == "restarted" {
					require.NoError(t, client.Detach(testenv.Within(t, time.Minute)))
				}
				old := d.Running()[0].Status().ClusterID
				b.set()
				d.Kill(d.Voters()[:3]...)
				awaitNewCluster(d, old, 2*time.Minute)
				b.set(d.Running()...)
				if mode == "restarted" {
					client = b.connect(t, quorumlock.Options{}, 1)
					require.Empty(t, client.Resumed())
				}
				next, err := client.Acquire(testenv.Within(t, time.Minute), "name")
				require.NoError(t, err)
				requireLost(t, hold, next)
				require.Greater(t, next.Token(), hold.Token())
				require.Contains(t, string(id.Cluster), d.Running()[0].Status().ClusterID)
			})
		})
	}
}
