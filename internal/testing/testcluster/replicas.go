package testcluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// This file addresses nodes by replica ID, as Admin and Faults do. It is for Members and Peers.

// ID returns the replica ID in the node's options, or else that of its latest start, or 0.
func (n *Node) ID() uint64 {
	if n.Options.ReplicaID != 0 || n.Node == nil {
		return n.Options.ReplicaID
	}
	return n.Status().ReplicaID
}

// Replica returns the node with an ID, whether it runs or not, or nil.
func (c *Cluster) Replica(id uint64) *Node {
	for _, n := range c.Nodes {
		if n.ID() == id {
			return n
		}
	}
	return nil
}

// ByID returns the running replicas, in the form that package simtest takes.
func (c *Cluster) ByID() map[uint64]*quorumlock.Node {
	nodes := make(map[uint64]*quorumlock.Node)
	for _, n := range c.Running() {
		nodes[n.ID()] = n.Node
	}
	return nodes
}

// IDs returns the sorted IDs of the running replicas.
func (c *Cluster) IDs() []uint64 { return slices.Sorted(maps.Keys(c.ByID())) }

// StartReplicas starts replicas in the given order, and then waits until they are ready.
func (c *Cluster) StartReplicas(ids ...uint64) {
	c.T.Helper()
	for _, id := range ids {
		c.Replica(id).Start()
	}
	for _, id := range ids {
		require.NoError(c.T, c.Replica(id).Ready(testenv.Within(c.T, testenv.Patience)), "replica %d", id)
	}
}

// StopReplicas is Stop by ID.
func (c *Cluster) StopReplicas(ids ...uint64) {
	c.T.Helper()
	var nodes []*Node
	for _, id := range ids {
		nodes = append(nodes, c.Replica(id))
	}
	c.Stop(nodes...)
}

// RoleIDs waits until all running replicas agree on a running leader of the first group. It returns that one and the others.
func (c *Cluster) RoleIDs() (leader uint64, followers []uint64) {
	c.T.Helper()
	testenv.Eventually(c.T, "one leader for all", func() bool {
		running, seen := c.ByID(), make(map[uint64]bool)
		for _, n := range running {
			leader, _ = probe.Parts(n).Local.Leader(0)
			seen[leader] = true
		}
		return len(seen) == 1 && running[leader] != nil
	})
	return leader, without(c.IDs(), leader)
}

// LeaderID is the first result of RoleIDs.
func (c *Cluster) LeaderID() uint64 {
	c.T.Helper()
	leader, _ := c.RoleIDs()
	return leader
}

// FollowerIDs is the second result of RoleIDs.
func (c *Cluster) FollowerIDs() []uint64 {
	c.T.Helper()
	_, followers := c.RoleIDs()
	return followers
}

// AwaitNoQuorum waits until replicas have noticed that they lack a quorum, and none of them leads.
func (c *Cluster) AwaitNoQuorum(ids ...uint64) {
	c.T.Helper()
	for _, id := range ids {
		n := c.Replica(id).Node
		for group := range probe.Options(n).Groups {
			engine := probe.Engine(n, group)
			testenv.Eventually(c.T, fmt.Sprintf("replica %d misses its quorum", id), func() bool {
				leader, _ := engine.Leader()
				return !engine.InContact() && !slices.Contains(ids, leader)
			})
		}
	}
}

// LockOnAll is simtest.GoesOn for a cluster whose SessionTTL is too short for calls that must succeed.
func (c *Cluster) LockOnAll() {
	c.T.Helper()
	ctx := testenv.Within(c.T, testenv.Patience)
	for id, n := range c.ByID() {
		s, err := n.OpenSession(ctx, quorumlock.TTL(testenv.Patience))
		require.NoError(c.T, err, "replica %d", id)
		h, err := s.Acquire(ctx, "goes on")
		require.NoError(c.T, err, "replica %d", id)
		require.NoError(c.T, errors.Join(h.Release(ctx), s.Close(ctx)), "replica %d", id)
	}
}
