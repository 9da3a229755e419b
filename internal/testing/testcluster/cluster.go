// Package testcluster runs nodes with the real engine, transport and log store in the process of a test.
//
//	synctest.Test(t, func(t *testing.T) {
//		c := testcluster.New(t, testcluster.Discover(3)).Up()
//		leader, followers := c.Roles()
//		c.Crash(leader)
//		followers[0].Hold("name")
//	})
//
// A cluster has a Deployment and a Network. By default it runs on package simnet in a synctest bubble, where timeouts are exact
// and keep their production values. Loopback is for tests of sockets, file descriptors and processes.
//
// A test in a bubble must not call t.Parallel: see replica.MuteEngineLog.
package testcluster

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simnet"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A Cluster is a set of nodes, which are closed when the test ends. Only the test's goroutine may add, start or stop nodes.
type Cluster struct {
	T      testing.TB
	Net    *simnet.Network // nil on Loopback
	Faults *lab.PeerFaults // applies to the messages between replicas, unless probe.SetFaults gave one its own
	Nodes  []*Node         // in the order of their creation, whether they run or not
	List   *List           // what Options.Discover returns

	// Configure, if set, changes a copy of a node's options each time it starts.
	Configure func(*quorumlock.Options)

	deployment Deployment
	network    Network
	changes    []func(*quorumlock.Options)
	clock      *lab.Clock
	dir        string
	created    int             // nodes, including deleted ones
	machines   map[string]Node // by address, each node as it was placed

	mu      sync.Mutex
	running []*Node
}

// New creates the nodes of a deployment on a simulated network of their own, and starts none. The changes apply once to the
// Options of each node, including later ones.
func New(t testing.TB, d Deployment, changes ...func(*quorumlock.Options)) *Cluster {
	t.Helper()
	return NewOn(t, Simnet{Net: simnet.New(simnet.Config{})}, d, changes...)
}

// NewOn is New on the given network.
func NewOn(t testing.TB, network Network, d Deployment, changes ...func(*quorumlock.Options)) *Cluster {
	t.Helper()
	c := &Cluster{T: t, Faults: lab.NewPeerFaults(1), List: newList(), deployment: d, network: network, changes: changes, clock: lab.NewClock()}
	c.machines = make(map[string]Node)
	network.attach(c)
	t.TempDir() // the first call registers the removal of all later ones, which must not precede the stop
	t.Cleanup(func() { c.Stop(c.Running()...) })
	for range d.size() {
		c.place(c.newNode())
	}
	for _, n := range c.Nodes {
		c.deploy(n)
	}
	return c
}

func (c *Cluster) newNode() *Node {
	c.created++
	n := &Node{Cluster: c, Name: fmt.Sprint("app-", c.created), ordinal: c.created}
	n.BootID, n.Options.Dir = n.Name, filepath.Join(c.dir, n.Name)
	c.Nodes = append(c.Nodes, n)
	return n
}

func (c *Cluster) deploy(n *Node) *Node {
	n.Options.Logger = testenv.Logger(c.T).With("node", n.Name)
	c.deployment.configure(n)
	for _, change := range c.changes {
		change(&n.Options)
	}
	return n
}

// Schedule creates one more node, and does not start it.
func (c *Cluster) Schedule() *Node { return c.deploy(c.place(c.newNode())) }

// ScheduleOn is Schedule on an existing host.
func (c *Cluster) ScheduleOn(host *simnet.Host) *Node {
	n := c.newNode()
	n.Host, n.Address = host, ipAddress(host)
	return c.deploy(n)
}

// Add starts more nodes, and does not wait for them.
func (c *Cluster) Add(nodes int) (added []*Node) {
	c.T.Helper()
	for range nodes {
		added = append(added, c.Schedule().Start())
	}
	return added
}

// Grow starts more nodes, and waits until the cluster is healthy.
func (c *Cluster) Grow(nodes int) *Cluster {
	c.T.Helper()
	c.Add(nodes)
	c.AwaitHealthy(time.Minute)
	return c
}

// Up starts the nodes that do not run, and waits until the cluster is healthy.
func (c *Cluster) Up() *Cluster {
	c.T.Helper()
	for _, n := range c.Nodes {
		if !n.IsRunning() {
			n.Start()
		}
	}
	c.AwaitHealthy(time.Minute)
	return c
}

// Settle waits for ten election timeouts, in which all replicas connect to each other and measure their round trips.
func (c *Cluster) Settle() *Cluster {
	time.Sleep(10 * max(c.Nodes[0].Options.ElectionTimeout, time.Second))
	return c
}

// Start starts nodes, and does not wait for them.
func (c *Cluster) Start(nodes ...*Node) {
	c.T.Helper()
	for _, n := range nodes {
		n.Start()
	}
}

// Stop closes nodes without Shutdown. Their peers see the connections close.
func (c *Cluster) Stop(nodes ...*Node) {
	c.T.Helper()
	require.NoError(c.T, concurrently(nodes, (*Node).close))
}

// Crash stops nodes without closing their connections. They stay listed, and their hosts refuse new connections.
func (c *Cluster) Crash(nodes ...*Node) {
	c.T.Helper()
	for _, n := range nodes {
		n.Host.Crash()
	}
	for _, n := range nodes {
		n.Stop()
		n.Host.Boot()
	}
}

// Delete unlists nodes that have stopped. Nothing answers at their addresses any more.
func (c *Cluster) Delete(nodes ...*Node) {
	c.Nodes = without(c.Nodes, nodes...)
	for _, n := range nodes {
		n.Host.Crash()
		c.List.Change(func(list []string) []string { return without(list, n.Address) })
	}
}

// Kill crashes and deletes nodes.
func (c *Cluster) Kill(nodes ...*Node) {
	c.T.Helper()
	c.Crash(nodes...)
	c.Delete(nodes...)
}

// Terminate shuts nodes down at the same time and deletes them. It returns how long the slowest took.
func (c *Cluster) Terminate(nodes ...*Node) time.Duration {
	c.T.Helper()
	start := time.Now()
	err := concurrently(nodes, func(n *Node) error { return n.Shutdown(testenv.Within(c.T, 15*time.Second)) })
	c.Kill(nodes...)
	require.NoError(c.T, err)
	return time.Since(start)
}

// Partition cuts the given nodes off from all others that run.
func (c *Cluster) Partition(side ...*Node) (heal func()) {
	var heals []func()
	for _, other := range c.Except(side...) {
		for _, n := range side {
			heals = append(heals, c.Net.Partition(n.Host, other.Host))
		}
	}
	return func() {
		for _, heal := range heals {
			heal()
		}
	}
}

// Each calls do for every node.
func (c *Cluster) Each(do func(*Node)) {
	for _, n := range c.Nodes {
		do(n)
	}
}

// Running returns the nodes that run, in the order of their latest start.
func (c *Cluster) Running() []*Node { return c.Except() }

// Except is Running without the given nodes.
func (c *Cluster) Except(nodes ...*Node) []*Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return without(c.running, nodes...)
}

// Voters returns the running nodes that host a voter, the leader of the first group first.
func (c *Cluster) Voters() (voters []*Node) {
	for _, n := range c.Running() {
		if s := n.Status(); !s.Client && s.Groups[0].Leader == s.ReplicaID {
			voters = slices.Insert(voters, 0, n)
		} else if !s.Client {
			voters = append(voters, n)
		}
	}
	return voters
}

// Roles returns the leader of the first group, which must have one, and the other running nodes.
func (c *Cluster) Roles() (leader *Node, followers []*Node) {
	c.T.Helper()
	for _, n := range c.Running() {
		if s := n.Status(); !s.Client && s.Groups[0].Leader == s.ReplicaID {
			leader = n
		} else {
			followers = append(followers, n)
		}
	}
	require.NotNil(c.T, leader, "no replica leads")
	return leader, followers
}

// CheckHealthy returns an error unless the running nodes are ready and healthy, with the voters that the deployment calls for.
func (c *Cluster) CheckHealthy() error { return c.checkHealthy(c.Running()) }

func (c *Cluster) checkHealthy(nodes []*Node) error {
	var statuses []quorumlock.Status
	for _, n := range nodes {
		s := n.Status()
		if !s.Ready || s.Health.Level != quorumlock.HealthOK {
			return fmt.Errorf("%s: %v", n.Address, s.Health)
		}
		statuses = append(statuses, s)
	}
	return c.deployment.checkVoters(statuses)
}

// AwaitHealthy waits for CheckHealthy. If nodes are given, it ignores the others.
func (c *Cluster) AwaitHealthy(limit time.Duration, nodes ...*Node) {
	c.T.Helper()
	if len(nodes) == 0 {
		nodes = c.Running()
	}
	testenv.Await(c.T, limit, func() error { return c.checkHealthy(nodes) })
}

// Addresses returns the addresses of nodes.
func Addresses(nodes ...*Node) (addresses []string) {
	for _, n := range nodes {
		addresses = append(addresses, n.Address)
	}
	return addresses
}

func without[T comparable](all []T, these ...T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return slices.Contains(these, v) })
}

func concurrently(nodes []*Node, do func(*Node) error) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() { errs[i] = do(n) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
