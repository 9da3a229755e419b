package nettest

import (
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
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// A balancer dials its present targets in turn.
type balancer struct {
	targets atomic.Pointer[[]*instance]
	dials   atomic.Int64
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
	started := time.Now()
	probe.SetLeaseClock(&o, func() time.Duration { return time.Hour + time.Since(started) })
	opened, err := link.Connect(within(t, time.Minute), &o, link.Route{Dial: b.dial, Addresses: func() int { return addresses }})
	require.NoError(t, err)
	n := opened.(*quorumlock.Node)
	t.Cleanup(func() { require.NoError(t, n.Close()) })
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
		d.configure = func(o *quorumlock.Options) { o.SessionTTL = time.Minute }
		old := d.add(1)[0]
		d.awaitHealthy(2 * time.Minute)
		b.set(old)
		client := b.connect(t, quorumlock.Options{}, 1)
		s, err := client.OpenSession(within(t, time.Minute), quorumlock.TTL(time.Minute))
		require.NoError(t, err)
		require.NoError(t, s.Close(within(t, time.Minute)))

		d.configure = nil
		b.set(d.add(3)...)
		d.awaitHealthy(time.Minute)
		d.stop(old)
		_, err = client.Acquire(within(t, time.Minute), "name")
		require.NoError(t, err)
		_, err = client.OpenSession(within(t, time.Minute), quorumlock.TTL(time.Minute))
		require.ErrorIs(t, err, quorumlock.ErrOptions)
	})
}

// A rolling update raises SessionTTL, and an instance that still has the lower one founds the next cluster.
func TestFounderWaitsForTheLongestSessionTTLOfTheSurvivors(t *testing.T) {
	for _, name := range []string{"name", quorumlock.FastPrefix + "name"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDeployment(t, newNetwork())
				late := d.schedule() // has the lowest address
				d.changeList(func([]string) []string { return nil })
				d.configure = func(o *quorumlock.Options) { o.SessionTTL = time.Minute }
				d.add(6)
				d.awaitHealthy(2 * time.Minute)
				d.configure = nil
				d.changeList(func(list []string) []string { return append(list, late.address) })
				late.start()
				d.awaitHealthy(time.Minute)
				time.Sleep(time.Minute)
				voters := d.voters()
				require.NotContains(t, voters, late)
				client, err := voters[0].connect(quorumlock.Options{SessionTTL: time.Minute})
				require.NoError(t, err)
				hold, err := client.Acquire(within(t, time.Minute), name)
				require.NoError(t, err)

				d.kill(voters...)
				next, err := late.Acquire(within(t, time.Hour), name)
				require.NoError(t, err)
				requireLost(t, hold, next)
			})
		})
	}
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
		voter, bystanders := d.voters()[1], d.except(d.voters()...)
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
