package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/peer"
	"github.com/quorumlock/quorumlock/internal/testenv"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// patience bounds what a test waits for, and often all its calls together.
const patience = testenv.Patience

// What tests of replicas share, by the names that they have here.
var (
	freeAddresses   = testenv.FreeAddresses
	freeAddressesOn = testenv.FreeAddressesOn
	testLogger      = testenv.Logger
	eventually      = testenv.Eventually
	copyOf          = testenv.CopyOf
	proposeAgain    = testenv.ProposeAgain
	pardon          = testenv.Pardon
)

// A cluster is five real nodes in this process, with the real engine, on loopback.
type cluster struct {
	t       testing.TB
	options map[uint64]Options
	faults  *peer.Faults

	mu    sync.Mutex
	nodes map[uint64]*Node
}

// brisk are options with which little time passes until a leader is found: for tests that are
// not about the defaults.
func brisk(o *Options) {
	o.ElectionTimeout = 300 * time.Millisecond
	lasting(o)
}

// fleeting is brisk for tests in which sessions end with their lease.
func fleeting(o *Options) {
	brisk(o)
	o.SessionTTL = 1500 * time.Millisecond
}

// lasting has no session end with its lease, however busy the machine is: what the test sees to be
// freed was freed by something else.
func lasting(o *Options) { o.SessionTTL = time.Minute }

// skipSlow leaves a test out under -short.
func skipSlow(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("too slow for -short")
	}
}

// snapshotEvery has a snapshot made after so many entries.
func snapshotEvery(entries uint64) func(*Options) {
	return func(o *Options) { lab.Tune(o, XConfig(*o).Level, entries) }
}

// newCluster opens five nodes and waits until all are ready and at their final feature level.
// They are closed after the test.
func newCluster(t testing.TB, change ...func(*Options)) *cluster {
	t.Helper()
	return newClusterAt(t, freeAddresses(t, 5), change...)
}

func newClusterAt(t testing.TB, addrs []string, change ...func(*Options)) *cluster {
	t.Helper()
	testenv.Exclusive(t)
	c := &cluster{
		t: t, options: make(map[uint64]Options), nodes: make(map[uint64]*Node), faults: peer.NewFaults(1),
	}
	members := make(map[uint64]string)
	for i, addr := range addrs {
		members[uint64(i+1)] = addr
	}
	for id, addr := range members {
		o := Options{
			ReplicaID: id, Address: addr, Members: members, Dir: t.TempDir(),
			Logger: testLogger(t),
		}
		XSetFaults(&o, c.faults)
		for _, f := range change {
			f(&o)
		}
		c.options[id] = o
	}
	t.Cleanup(func() { c.closeNodes(c.ids()...) })
	c.openNodes(slices.Sorted(maps.Keys(members))...)
	if len(c.options[1].Members) == len(members) { // a missing member holds the level back
		level := byte(wire.Version)
		for _, n := range c.nodes {
			level = min(level, XConfig(XOptions(n)).Level)
		}
		awaitFeatureLevel(t, c.nodes, level)
	}
	return c
}

// ids are those of the nodes that are open.
func (c *cluster) ids() []uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(maps.Keys(c.nodes))
}

func (c *cluster) node(id uint64) *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[id]
}

// openNodes opens nodes at the same time and waits until they are ready.
func (c *cluster) openNodes(ids ...uint64) {
	c.t.Helper()
	var wg sync.WaitGroup
	for _, id := range ids {
		wg.Go(func() {
			n, err := Open(c.options[id])
			if err != nil {
				c.t.Errorf("open %d: %v", id, err)
				return
			}
			c.mu.Lock()
			c.nodes[id] = n
			c.mu.Unlock()
		})
	}
	wg.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, id := range ids {
		n := c.node(id)
		require.NotNil(c.t, n)
		require.NoError(c.t, n.Ready(ctx), "replica %d", id)
	}
}

// closeNodes closes nodes at the same time, as a crash would: the others are not
// told.
func (c *cluster) closeNodes(ids ...uint64) {
	c.t.Helper()
	var wg sync.WaitGroup
	for _, id := range ids {
		c.mu.Lock()
		n := c.nodes[id]
		delete(c.nodes, id)
		c.mu.Unlock()
		wg.Go(func() {
			if err := n.Close(); err != nil {
				c.t.Errorf("close %d: %v", id, err)
			}
		})
	}
	wg.Wait()
}

// leader waits until every open node believes in the same open leader.
func (c *cluster) leader() uint64 {
	c.t.Helper()
	var leader uint64
	eventually(c.t, "one leader for all", func() bool {
		seen := make(map[uint64]bool)
		for _, id := range c.ids() {
			leader, _ = XEngine(c.node(id), 0).Leader()
			seen[leader] = true
		}
		return len(seen) == 1 && c.node(leader) != nil
	})
	return leader
}

// roles are the leader and the others at one moment. Between two questions another may come to lead.
func (c *cluster) roles() (leader uint64, others []uint64) {
	leader = c.leader()
	return leader, slices.DeleteFunc(c.ids(), func(id uint64) bool { return id == leader })
}

// followers are the open nodes but for the leader.
func (c *cluster) followers() []uint64 {
	_, others := c.roles()
	return others
}

// lead makes replica to the leader, of all groups if none is given. The call goes to node asked. A
// replica that lags on a busy machine declines.
func (c *cluster) lead(ctx context.Context, asked, to uint64, groups ...int) {
	c.t.Helper()
	err := c.node(asked).Admin().TransferLeadership(ctx, to, groups...)
	for errors.Is(err, ErrTransfer) && ctx.Err() == nil {
		err = c.node(asked).Admin().TransferLeadership(ctx, to, groups...)
	}
	require.NoError(c.t, err)
}

// awaitNoQuorum waits until replicas have noticed that they lack a quorum, and none of them leads.
func (c *cluster) awaitNoQuorum(ids ...uint64) {
	c.t.Helper()
	for _, id := range ids {
		for group := range XOptions(c.node(id)).Groups {
			engine := XEngine(c.node(id), group)
			eventually(c.t, fmt.Sprintf("replica %d misses its quorum", id), func() bool {
				leader, _ := engine.Leader()
				return !engine.Hears() && !slices.Contains(ids, leader)
			})
		}
	}
}

// lockOnAll is goesOn for a cluster whose SessionTTL is too short for calls that must succeed.
func (c *cluster) lockOnAll() {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	for _, id := range c.ids() {
		s, err := c.node(id).OpenSession(ctx, TTL(patience))
		require.NoError(c.t, err, "replica %d", id)
		h, err := s.Acquire(ctx, "goes on")
		require.NoError(c.t, err, "replica %d", id)
		require.NoError(c.t, errors.Join(h.Release(ctx), s.Close(ctx)), "replica %d", id)
	}
}

// goesOn takes and frees a lock on every node. A node whose session was lost in what
// went before may say so once.
func goesOn(t testing.TB, nodes map[uint64]*Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for id, n := range nodes {
		nothing := func(context.Context, fencing.Token) error { return nil }
		err := n.Do(ctx, "goes on", nothing)
		if errors.Is(err, ErrSessionExpired) {
			err = n.Do(ctx, "goes on", nothing)
		}
		require.NoError(t, err, "replica %d", id)
	}
}

// settled waits until nothing is left of any call, here or in the state, and all
// replicas have the same state at the same index.
func settled(t testing.TB, nodes map[uint64]*Node) {
	t.Helper()
	var left string
	defer func() {
		if left != "" {
			t.Error(left)
		}
	}()
	eventually(t, "no claim on any node, one state on all", func() bool {
		left = leftOver(nodes)
		return left == ""
	})
}

// leftOver tells what of any call is left, or in what the replicas differ.
func leftOver(nodes map[uint64]*Node) string {
	var first []lab.State
	for id, n := range nodes {
		if wrong := XMiscounted(n); wrong != "" {
			return fmt.Sprintf("node %d: %s", id, wrong)
		}
		in := lab.Look(n)
		if !in.Idle {
			return fmt.Sprintf("node %d is not idle", id)
		}
		if first == nil {
			first = in.Groups
		}
		for group, state := range in.Groups {
			switch locks, claims := inUse(n, group); {
			case locks != 0 || claims != 0:
				return fmt.Sprintf("replica %d at index %d: %d locks, %d claims", id, state.Applied, locks, claims)
			case state.Applied != first[group].Applied:
				return fmt.Sprintf("one is at index %d, another at %d", first[group].Applied, state.Applied)
			case state.Bytes != first[group].Bytes:
				return fmt.Sprintf("states differ at index %d", state.Applied)
			}
		}
	}
	return ""
}

// inUse counts the locks, and the holds and waits, in a group's state as a node has applied it.
func inUse(n *Node, group int) (locks, claims int) {
	XView(n, group, func(state lockfsm.View) {
		locks = state.Locks()
		for p := range state.Registry().Processes() {
			for s := range p.Sessions() {
				holds, waits := state.Counts(s.ID)
				claims += holds + waits
			}
		}
	})
	return locks, claims
}

// awaitFeatureLevel waits until every group of every node has reached a feature level.
func awaitFeatureLevel(t testing.TB, nodes map[uint64]*Node, level byte) {
	t.Helper()
	for id, n := range nodes {
		for group := range XOptions(n).Groups {
			eventually(t, fmt.Sprintf("replica %d reaches level %d", id, level), func() (reached bool) {
				XView(n, group, func(state lockfsm.View) { reached = state.Level() >= level })
				return reached
			})
		}
	}
}

// A waitLimit is a context for a call that is meant to time out. Its time starts when the call first waits, so that a busy
// machine cannot make it expire before the call has begun.
type waitLimit struct {
	context.Context
	start func()
	done  chan struct{}
}

// shortly returns a waitLimit of d.
func shortly(t testing.TB, d time.Duration) context.Context {
	done := make(chan struct{})
	start := sync.OnceFunc(func() { time.AfterFunc(d, func() { close(done) }) })
	return &waitLimit{context.WithoutCancel(t.Context()), start, done}
}

func (w *waitLimit) Done() <-chan struct{} {
	w.start()
	return w.done
}

func (w *waitLimit) Err() error {
	if isClosed(w.done) {
		return context.DeadlineExceeded
	}
	return nil
}
