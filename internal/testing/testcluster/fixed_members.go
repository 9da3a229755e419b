package testcluster

import (
	"context"
	"errors"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Joiner prepares the options of a replica that is added to the cluster.
func (c *Fixed) Joiner(id uint64) (address string) {
	c.T.Helper()
	o := c.Options[1]
	o.ReplicaID, o.Address, o.Members, o.Join, o.Dir = id, testenv.FreeAddresses(c.T, 1)[0], nil, true, c.T.TempDir()
	c.Options[id] = o
	return o.Address
}

// AwaitFailure waits until a replica has given up, as one does that was removed.
func (c *Fixed) AwaitFailure(id uint64) {
	c.T.Helper()
	testenv.Eventually(c.T, "the replica gives up", func() bool { return probe.Err(c.Node(id)) != nil })
}

// AwaitMember waits until node asked shows a member as want says.
func (c *Fixed) AwaitMember(asked, id uint64, what string, want func(m *raft.Member) bool) {
	c.T.Helper()
	testenv.Eventually(c.T, what, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
		defer cancel()
		m, err := simtest.Membership(ctx, c.Node(asked), 0)
		return err == nil && want(m.Member(id))
	})
}

// AwaitDead waits until no member that node asked can ask has heard another of late.
func (c *Fixed) AwaitDead(asked, id uint64) {
	c.T.Helper()
	testenv.Eventually(c.T, "it is taken for dead", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), testenv.Patience)
		defer cancel()
		m, err := simtest.Membership(ctx, c.Node(asked), 0)
		return err == nil && !probe.Host(c.Node(asked)).Alive(ctx, m.IDs())[id]
	})
}

// Remove removes a replica by the word of another. Where the others do not answer in time, the call refuses and has
// changed nothing.
func (c *Fixed) Remove(ctx context.Context, asked, id uint64) {
	c.T.Helper()
	err := c.Node(asked).Admin().RemoveReplica(ctx, id)
	for errors.Is(err, quorumlock.ErrMajority) {
		err = c.Node(asked).Admin().RemoveReplica(ctx, id)
	}
	require.NoError(c.T, err)
}

// Replace replaces a replica in the same way.
func (c *Fixed) Replace(ctx context.Context, asked uint64, r quorumlock.Replacement) error {
	err := c.Node(asked).Admin().ReplaceReplica(ctx, r)
	for errors.Is(err, quorumlock.ErrMajority) {
		err = c.Node(asked).Admin().ReplaceReplica(ctx, r)
	}
	return err
}

// RemovedOfAll returns who is out of all groups, as a replica has it.
func (c *Fixed) RemovedOfAll(asked uint64) (removed map[uint64]bool) {
	c.T.Helper()
	testenv.Eventually(c.T, "a majority answers", func() bool {
		var err error
		removed, err = probe.Host(c.Node(asked)).(*replica.Replica).RemovedFromAllGroups()
		return err == nil
	})
	return removed
}
