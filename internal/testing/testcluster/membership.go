package testcluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// repeatWhile repeats a call that was refused without an effect, until ctx ends. The pause lets simulated time pass.
func repeatWhile(ctx context.Context, refusal error, call func() error) error {
	err := call()
	for errors.Is(err, refusal) && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
		err = call()
	}
	return err
}

// Transfer makes a replica the leader, of all groups if none is given. It asks again if that one lags and declines.
func (n *Node) Transfer(ctx context.Context, to uint64, groups ...int) {
	n.Cluster.T.Helper()
	require.NoError(n.Cluster.T, repeatWhile(ctx, quorumlock.ErrTransfer, func() error { return n.Admin().TransferLeadership(ctx, to, groups...) }))
}

// Remove removes a replica. It asks again if too few of the others answer in time.
func (n *Node) Remove(ctx context.Context, id uint64) {
	n.Cluster.T.Helper()
	require.NoError(n.Cluster.T, repeatWhile(ctx, quorumlock.ErrMajority, func() error { return n.Admin().RemoveReplica(ctx, id) }))
}

// Replace replaces a replica in the same way.
func (n *Node) Replace(ctx context.Context, r quorumlock.Replacement) error {
	return repeatWhile(ctx, quorumlock.ErrMajority, func() error { return n.Admin().ReplaceReplica(ctx, r) })
}

// AwaitMember waits until want accepts a member of the first group as the node sees it. It gets nil for none.
func (n *Node) AwaitMember(id uint64, what string, want func(*raft.Member) bool) {
	t := n.Cluster.T
	t.Helper()
	ctx := testenv.Within(t, testenv.Patience)
	testenv.Eventually(t, what, func() bool {
		m, err := simtest.Membership(ctx, n.Node, 0)
		return err == nil && want(m.Member(id))
	})
}

// AwaitDead waits until no member that the node can ask has heard from a replica recently.
func (n *Node) AwaitDead(id uint64) {
	t := n.Cluster.T
	t.Helper()
	ctx := testenv.Within(t, testenv.Patience)
	testenv.Eventually(t, fmt.Sprintf("replica %d is taken for dead", id), func() bool {
		m, err := simtest.Membership(ctx, n.Node, 0)
		return err == nil && !probe.Host(n.Node).Alive(ctx, m.IDs())[id]
	})
}

// AwaitHealed waits until all of Nodes are ready, and are the only members and voters of every group. It returns their IDs.
func (c *Cluster) AwaitHealed() (ids []uint64) {
	c.T.Helper()
	for _, n := range c.Nodes {
		AwaitReady(c.T, n.Node)
		ids = append(ids, n.Status().ReplicaID)
	}
	sorted := slices.Sorted(slices.Values(ids))
	for group := range c.Nodes[0].Status().Groups {
		testenv.Eventually(c.T, fmt.Sprintf("group %d has the voters %v alone", group, sorted), func() bool {
			// Without a deadline, the engine soon gives up on a lost answer.
			m, err := probe.Engine(c.Nodes[0].Node, group).Membership(context.Background())
			return err == nil && slices.Equal(m.IDs(), sorted) && slices.Equal(m.Voters(), sorted)
		})
	}
	for _, n := range c.Nodes {
		testenv.Eventually(c.T, "all know the voters", func() bool { return slices.Equal(slices.Sorted(maps.Keys(n.Status().Voters)), sorted) })
	}
	return ids
}

// PeerStore returns what the running replica knows of its peers.
func (n *Node) PeerStore() *peer.Store { return probe.Host(n.Node).(*replica.Replica).PeerStore() }
