package nettest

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

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
)

// A balancer dials its present targets in turn.
type balancer struct {
	targets  atomic.Pointer[[]*instance]
	dials    atomic.Int64
	identity *link.Identity // of the clients that connect, or nil
}

func (b *balancer) set(targets ...*instance) { b.targets.Store(&targets) }

func (b *balancer) dial(ctx context.Context) (link.Stream, error) {
	all := *b.targets.Load()
	if len(all) == 0 {
		return nil, errors.New("connection refused")
	}
	return all[int(b.dials.Add(1))%len(all)].dialLink(ctx)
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
				net, b := newNetwork(), new(balancer)
				peers := newCluster(t, net, "peers", 3).up()
				leader, _ := peers.roles()
				b.set(&instance{Node: leader.Node})
				client := b.connect(t, quorumlock.Options{SessionTTL: time.Minute}, 3)
				b.set()
				peers.each((*replica).stop)

				var hold *quorumlock.Hold
				acquired := make(chan error)
				go func() {
					var err error
					hold, err = client.Acquire(within(t, 5*time.Minute), name)
					acquired <- err
				}()
				d := newDeployment(t, net).up(3)
				b.set(d.instances...)
				err := <-acquired
				if name == "name" {
					require.ErrorIs(t, err, quorumlock.ErrOptions)
					return
				}
				require.NoError(t, err) // the slot's lease limits that of a fast lock
				b.set()
				d.stop(d.instances...)
				requireLost(t, hold, d.add(3)[0].hold(name))
			})
		})
	}
}

func TestConnectedClientObeysTheTTLLimitOfItsPresentReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, b := newDeployment(t, newNetwork()), new(balancer)
		d.configure = func(o *quorumlock.Options) { o.SessionTTL, o.ElectionTimeout = 20*time.Second, 3*time.Second }
		old := d.up(1).instances[0]
		b.set(old)
		client := b.connect(t, quorumlock.Options{SessionTTL: 15 * time.Second}, 1)
		s, err := client.OpenSession(within(t, time.Minute))
		require.NoError(t, err)
		require.NoError(t, s.Close(within(t, time.Minute)))

		d.configure = func(o *quorumlock.Options) { o.ElectionTimeout = 2 * time.Second }
		b.set(d.add(3)...)
		d.awaitHealthy(time.Minute)
		d.stop(old)
		_, err = client.Admin().Members(within(t, time.Minute))
		require.NoError(t, err)
		_, err = client.OpenSession(within(t, time.Minute))
		require.ErrorIs(t, err, quorumlock.ErrOptions)
	})
}

// A rolling update raises SessionTTL. The updated instances are the voters, and only an earlier one survives.
func TestServiceLeaseEndsInTimeWhileSessionTTLRises(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := newDeployment(t, newNetwork()).up(1), within(t, time.Hour)
		d.configure = func(o *quorumlock.Options) { o.SessionTTL = time.Minute }
		d.up(5).stop(d.instances[0])
		d.configure = nil
		survivor := d.up(1).instances[5]
		voters := d.voters()
		require.NotContains(t, voters, survivor)
		time.Sleep(time.Minute)
		service := link.HostSessions(voters[0].Node, remoteCaller())
		id, _, err := service.Open(ctx, "python", 0)
		require.NoError(t, err)
		sent := time.Now()
		grant, err := service.Acquire(ctx, id, "name", time.Second, []quorumlock.AcquireOption(nil))
		require.NoError(t, err)

		d.kill(voters...)
		_, err = survivor.Acquire(ctx, "name")
		require.NoError(t, err)
		require.Negative(t, time.Until(sent.Add(grant.Lease)), "two holders")
	})
}

// The shortest and the longest TTL are both five election timeouts here, which is no whole number of milliseconds.
func TestServiceSessionOpensWithAFractionalElectionTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ctx := newDeployment(t, newNetwork()), within(t, time.Hour)
		d.configure = func(o *quorumlock.Options) {
			o.ElectionTimeout = 7 * time.Second / 3
			o.SessionTTL = 5 * o.ElectionTimeout
		}
		service := link.HostSessions(d.up(1).instances[0].Node, remoteCaller())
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
	for _, size := range []int{5, 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, b := newDeployment(t, newNetwork()).up(size), new(balancer)
				b.set(d.instances...)
				client := b.connect(t, quorumlock.Options{}, 1)
				old := d.instances[0].Status().ClusterID
				b.set()
				d.kill(d.voters()[:3]...)
				d.add(3)
				d.awaitNewCluster(old, 2*time.Minute)
				// In this order no voter is 4 to 7 places after another, so the older half of the client's last 8 attempts has
				// only instances without a replica.
				voters := d.voters()
				others := d.except(voters...)
				b.set(slices.Concat(voters[:4], others[:len(others)/2], voters[4:], others[len(others)/2:])...)
				_, err := client.Acquire(within(t, 5*time.Minute), "name")
				require.NoError(t, err)
			})
		})
	}
}

// An instance without a replica shows that its cluster is running, and that cluster may be the client's.
func TestOneAddressOfAnotherDeploymentDoesNotCaptureAClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, b := newNetwork(), new(balancer)
		d, other := newDeployment(t, net).up(9), newDeployment(t, net).up(1)
		voter, bystanders := d.voters()[1], d.except(d.voters()...)[2:] // an older one takes the vote
		b.set(bystanders[0], bystanders[1], voter)
		client := b.connect(t, quorumlock.Options{}, 3)
		hold := bystanders[0].hold("name")

		b.set(bystanders[0], bystanders[1], other.instances[0]) // the voter's address is reused
		d.stop(voter)
		require.NotContains(t, d.voters(), bystanders[0])
		require.NotContains(t, d.voters(), bystanders[1])
		_, err := client.Acquire(within(t, 2*time.Minute), "name")
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.NoError(t, hold.Err())

		b.set(d.instances...)
		_, err = client.TryAcquire(within(t, time.Minute), "name")
		require.ErrorIs(t, err, quorumlock.ErrHeld)
	})
}

func TestResumableClientFollowsAFoundingThroughABalancer(t *testing.T) {
	for _, mode := range []string{"running", "restarted"} {
		t.Run(mode, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d, b := newDeployment(t, newNetwork()).up(12), new(balancer)
				id := &link.Identity{Secret: bytes.Repeat([]byte{7}, 32)}
				id.Remember = func(cluster []byte) error { id.Cluster = cluster; return nil }
				b.identity = id
				b.set(d.instances...)
				client := b.connect(t, quorumlock.Options{}, 1)
				hold, err := client.Acquire(within(t, time.Minute), "name")
				require.NoError(t, err)
				if mode == "restarted" {
					require.NoError(t, client.Detach(within(t, time.Minute)))
				}
				old := d.instances[0].Status().ClusterID
				b.set()
				d.kill(d.voters()[:3]...)
				d.awaitNewCluster(old, 2*time.Minute)
				b.set(d.instances...)
				if mode == "restarted" {
					client = b.connect(t, quorumlock.Options{}, 1)
					require.Empty(t, client.Resumed())
				}
				next, err := client.Acquire(within(t, time.Minute), "name")
				require.NoError(t, err)
				requireLost(t, hold, next)
				require.Greater(t, next.Token(), hold.Token())
				require.Contains(t, string(id.Cluster), d.instances[0].Status().ClusterID)
			})
		})
	}
}
