package nettest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// election is the default election timeout. Time is simulated, so the tests keep the defaults.
const election = time.Second

// A cluster is a deployment: each replica has a host, a name and a directory.
type cluster struct {
	t        *testing.T
	net      *simnet.Network
	replicas []*replica
}

type replica struct {
	*quorumlock.Node // nil while it is down

	t       *testing.T
	name    string
	host    *simnet.Host
	options quorumlock.Options
	grace   bool // see withGrace
}

func newNetwork() *simnet.Network { return simnet.New(simnet.Config{}) }

// newCluster prepares replicas that list each other as Peers, and starts none.
func newCluster(t *testing.T, net *simnet.Network, domain string, size int) *cluster {
	c := &cluster{t: t, net: net}
	var peers []string
	for i := range size {
		name := fmt.Sprintf("app-%d.%s.test", i, domain)
		peers = append(peers, name+":7000")
		c.replicas = append(c.replicas, &replica{t: t, name: name, host: net.NewHost(name), options: quorumlock.Options{Address: peers[i], Dir: t.TempDir()}})
	}
	c.each(func(r *replica) { r.options.Peers = peers })
	t.Cleanup(func() { c.each((*replica).stop) })
	return c
}

func (c *cluster) each(do func(*replica)) {
	for _, r := range c.replicas {
		do(r)
	}
}

// byMembers replaces Peers with ReplicaID and Members.
func (c *cluster) byMembers() *cluster {
	members := make(map[uint64]string)
	for i, r := range c.replicas {
		id := uint64(i + 1)
		r.options.Peers, r.options.ReplicaID, r.options.Members, members[id] = nil, id, members, r.options.Address
	}
	return c
}

// up starts all replicas, and waits until they are healthy and have had the time to meet.
func (c *cluster) up() *cluster {
	c.t.Helper()
	c.each((*replica).start)
	c.awaitHealthy(time.Minute)
	time.Sleep(10 * c.replicas[0].electionTimeout())
	return c
}

func (c *cluster) awaitHealthy(within time.Duration) {
	c.t.Helper()
	await(c.t, within, func() error {
		for _, r := range c.replicas {
			if s := r.Status(); !s.Ready || s.Health.Level != quorumlock.HealthOK || len(s.Voters) != len(c.replicas) || s.Level != s.MaxLevel {
				return fmt.Errorf("%s: %v", r.name, s.Health)
			}
		}
		return nil
	})
}

// roles returns the leader of the first group and the other running replicas.
func (c *cluster) roles() (leader *replica, followers []*replica) {
	c.t.Helper()
	for _, r := range c.replicas {
		if r.Node == nil {
			continue
		}
		if s := r.Status(); s.Groups[0].Leader == s.ReplicaID {
			leader = r
		} else {
			followers = append(followers, r)
		}
	}
	require.NotNil(c.t, leader)
	return leader, followers
}

func (r *replica) electionTimeout() time.Duration { return max(r.options.ElectionTimeout, election) }

func (r *replica) open() (err error) {
	o, started := r.options, time.Now()
	probe.Install(&o, &lab.Hardware{Listen: r.host.Listen, Dial: r.host.Dial, Lookup: r.host.Lookup, Disk: lab.MachineDisk,
		Clock: func() time.Duration { return time.Hour + time.Since(started) }}) // leases follow simulated time too
	if !r.grace {
		probe.SkipGrace(&o)
	}
	r.Node, err = quorumlock.Open(o)
	return err
}

// start lets simulated time pass after it has opened the replica. Replicas that open at the same instant tick in lockstep, as no
// real processes do, and so time out together far more often.
func (r *replica) start() {
	r.t.Helper()
	require.NoError(r.t, r.open())
	time.Sleep(7 * time.Millisecond)
}

func (r *replica) stop() {
	if r.Node != nil {
		require.NoError(r.t, r.Close())
		r.Node = nil
	}
}

func (r *replica) wipe() {
	r.stop()
	r.options.Dir = r.t.TempDir()
}

func (r *replica) hold(name string) *quorumlock.Hold {
	r.t.Helper()
	hold, err := r.Acquire(r.within(time.Minute), name)
	require.NoError(r.t, err)
	return hold
}

// requireLocks takes and releases a lock in time.
func (r *replica) requireLocks(within time.Duration) {
	r.t.Helper()
	ctx := r.within(within)
	hold, err := r.Acquire(ctx, "probe")
	require.NoError(r.t, err)
	require.NoError(r.t, hold.Release(ctx))
}

func (r *replica) within(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	r.t.Cleanup(cancel)
	return ctx
}

// fill holds locks whose names have about this many bytes together.
func (r *replica) fill(bytes int) {
	const size, callers = 500, 50
	var all sync.WaitGroup
	ctx := r.within(time.Hour)
	for caller := range callers {
		all.Go(func() {
			for i := caller; i < bytes/size; i += callers {
				if _, err := r.Acquire(ctx, fmt.Sprintf("%0*d", size, i)); err != nil {
					r.t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
}

func (r *replica) warnings() string { return strings.Join(r.Status().Warnings, "\n") }

// await polls until check succeeds, in simulated time.
func await(t *testing.T, within time.Duration, check func() error) {
	t.Helper()
	for deadline := time.Now().Add(within); check() != nil && time.Now().Before(deadline); {
		time.Sleep(election / 10)
	}
	require.NoError(t, check(), "after %v", within)
}
