package testcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A Fixed is replicas in this process, with the real engine, on loopback and the real disk.
type Fixed struct {
	T       testing.TB
	Options map[uint64]quorumlock.Options
	Faults  *lab.PeerFaults

	Mu    sync.Mutex
	Nodes map[uint64]*quorumlock.Node
}

// Open opens five nodes and waits until all are ready and at their final feature level.
// They are closed after the test.
func Open(t testing.TB, change ...func(*quorumlock.Options)) *Fixed {
	t.Helper()
	return OpenAt(t, testenv.FreeAddresses(t, 5), change...)
}

// OpenAt is Open with one node at each address.
func OpenAt(t testing.TB, addrs []string, change ...func(*quorumlock.Options)) *Fixed {
	t.Helper()
	testenv.Exclusive(t)
	c := &Fixed{
		T: t, Options: make(map[uint64]quorumlock.Options), Nodes: make(map[uint64]*quorumlock.Node), Faults: lab.NewPeerFaults(1),
	}
	members := make(map[uint64]string)
	for i, addr := range addrs {
		members[uint64(i+1)] = addr
	}
	for id, addr := range members {
		o := quorumlock.Options{
			ReplicaID: id, Address: addr, Members: members, Dir: t.TempDir(),
			Logger: testenv.Logger(t),
		}
		probe.SetFaults(&o, c.Faults)
		ignoreLoad(&o)
		for _, f := range change {
			f(&o)
		}
		c.Options[id] = o
	}
	t.Cleanup(func() { c.CloseNodes(c.IDs()...) })
	c.OpenNodes(slices.Sorted(maps.Keys(members))...)
	if len(c.Options[1].Members) == len(members) { // a missing member holds the level back
		level := byte(wire.Version)
		for _, n := range c.Nodes {
			level = min(level, probe.Options(n).Level)
		}
		simtest.AwaitFeatureLevel(t, c.Nodes, level)
	}
	return c
}

// IDs are those of the nodes that are open.
func (c *Fixed) IDs() []uint64 {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return slices.Sorted(maps.Keys(c.Nodes))
}

// Node is the open node of a replica, or nil.
func (c *Fixed) Node(id uint64) *quorumlock.Node {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.Nodes[id]
}

// OpenNodes opens nodes at the same time and waits until they are ready.
func (c *Fixed) OpenNodes(ids ...uint64) {
	c.T.Helper()
	var wg sync.WaitGroup
	for _, id := range ids {
		wg.Go(func() {
			n, err := quorumlock.Open(c.Options[id])
			if err != nil {
				c.T.Errorf("open %d: %v", id, err)
				return
			}
			c.Mu.Lock()
			c.Nodes[id] = n
			c.Mu.Unlock()
		})
	}
	wg.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
	defer cancel()
	for _, id := range ids {
		n := c.Node(id)
		require.NotNil(c.T, n)
		require.NoError(c.T, n.Ready(ctx), "replica %d", id)
	}
}

// CloseNodes closes nodes at the same time, as a crash would: the others are not
// told.
func (c *Fixed) CloseNodes(ids ...uint64) {
	c.T.Helper()
	var wg sync.WaitGroup
	for _, id := range ids {
		c.Mu.Lock()
		n := c.Nodes[id]
		delete(c.Nodes, id)
		c.Mu.Unlock()
		wg.Go(func() {
			if err := n.Close(); err != nil {
				c.T.Errorf("close %d: %v", id, err)
			}
		})
	}
	wg.Wait()
}

// Leader waits until every open node believes in the same open leader.
func (c *Fixed) Leader() uint64 {
	c.T.Helper()
	var leader uint64
	testenv.Eventually(c.T, "one leader for all", func() bool {
		seen := make(map[uint64]bool)
		for _, id := range c.IDs() {
			leader, _ = probe.Engine(c.Node(id), 0).Leader()
			seen[leader] = true
		}
		return len(seen) == 1 && c.Node(leader) != nil
	})
	return leader
}

// Roles are the leader and the others at one moment. Between two questions another may come to lead.
func (c *Fixed) Roles() (leader uint64, others []uint64) {
	leader = c.Leader()
	return leader, slices.DeleteFunc(c.IDs(), func(id uint64) bool { return id == leader })
}

// Followers are the open nodes but for the leader.
func (c *Fixed) Followers() []uint64 {
	_, others := c.Roles()
	return others
}

// Lead makes replica to the leader, of all groups if none is given. The call goes to node asked. A
// replica that lags on a busy machine declines.
func (c *Fixed) Lead(ctx context.Context, asked, to uint64, groups ...int) {
	c.T.Helper()
	err := c.Node(asked).Admin().TransferLeadership(ctx, to, groups...)
	for errors.Is(err, quorumlock.ErrTransfer) && ctx.Err() == nil {
		err = c.Node(asked).Admin().TransferLeadership(ctx, to, groups...)
	}
	require.NoError(c.T, err)
}

// AwaitNoQuorum waits until replicas have noticed that they lack a quorum, and none of them leads.
func (c *Fixed) AwaitNoQuorum(ids ...uint64) {
	c.T.Helper()
	for _, id := range ids {
		for group := range probe.Options(c.Node(id)).Groups {
			engine := probe.Engine(c.Node(id), group)
			testenv.Eventually(c.T, fmt.Sprintf("replica %d misses its quorum", id), func() bool {
				leader, _ := engine.Leader()
				return !engine.InContact() && !slices.Contains(ids, leader)
			})
		}
	}
}

// LockOnAll is simtest.GoesOn for a cluster whose SessionTTL is too short for calls that must succeed.
func (c *Fixed) LockOnAll() {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(c.T.Context(), testenv.Patience)
	defer cancel()
	for _, id := range c.IDs() {
		s, err := c.Node(id).OpenSession(ctx, quorumlock.TTL(testenv.Patience))
		require.NoError(c.T, err, "replica %d", id)
		h, err := s.Acquire(ctx, "goes on")
		require.NoError(c.T, err, "replica %d", id)
		require.NoError(c.T, errors.Join(h.Release(ctx), s.Close(ctx)), "replica %d", id)
	}
}
