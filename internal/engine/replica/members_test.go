package replica

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// membershipSoon asks until there is an answer.
func (c *replicas) membershipSoon(id uint64) raft.Membership {
	c.t.Helper()
	var m raft.Membership
	testenv.Eventually(c.t, "the membership", func() (ok bool) {
		var err error
		m, err = c.running[id].Membership(context.Background()) // without a deadline, it soon gives up on a lost answer
		return err == nil
	})
	return m
}

// changeSoon has id make a change, as often as it takes.
func (c *replicas) changeSoon(id uint64, next raft.Change, done func(raft.Membership) bool) {
	c.t.Helper()
	testenv.Eventually(c.t, fmt.Sprintf("change %+v", next), func() bool {
		m := c.membershipSoon(id)
		if done(m) {
			return true
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second) // a request that is lost with its leader has no answer
		defer cancel()
		_ = c.running[id].Change(ctx, m.ConfigChangeID, next)
		return false
	})
}

// A replica that joins is brought up by the leader's snapshot, is given a vote, and
// restarts as any other, from entries and from snapshots, of before and after it had
// the vote.
func TestReplicaJoins(t *testing.T) { synctest.Test(t, testReplicaJoins) }

func testReplicaJoins(t *testing.T) {
	c := newSimulatedReplicas(t, 3, snapshotEvery(50))
	c.openAll()
	leader := c.running[c.leader()]
	n := 0
	fill := func(proposer uint64) {
		for range 120 {
			c.propose(proposer, "x")
			n++
		}
		n = len(c.converge(n))
	}
	n = len(c.converge(c.proposeUntilCompacted(c.leader())))

	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	addr := testenv.FreeAddresses(t, 1)[0]
	require.NoError(t, leader.host.AnnounceAddress(ctx, 4, addr))
	isMember := func(m raft.Membership) bool { return m.Member(4) != nil }
	votes := func(m raft.Membership) bool { return slices.Contains(m.Voters(), 4) }
	old := c.membershipSoon(1)
	c.changeSoon(1, raft.Change{Kind: raft.AddMember, Replica: 4}, isMember)
	require.ErrorIs(t, leader.Change(ctx, old.ConfigChangeID, raft.Change{Kind: raft.RemoveMember, Replica: 3}), raft.ErrDropped, "there was a change since")
	require.ElementsMatch(t, []uint64{1, 2, 3}, c.membershipSoon(1).Voters())

	o := c.options[1]
	o.ReplicaID, o.Address, o.Members, o.Join, o.Dir = 4, addr, nil, true, t.TempDir()
	c.options[4] = o
	c.open(4)
	joined := c.running[4]
	joined.await(t, "the leader's snapshot", func() bool { return joined.restored > 0 })
	restart := func() {
		c.close(4)
		c.change(4, func(o *Config) { o.Join = false })
		c.open(4)
	}
	fill(4)
	restart()
	require.False(t, c.membershipSoon(4).Member(4).Voting)
	c.close(4)
	n = len(c.converge(n + c.proposeUntilCompacted(c.leader())))
	c.open(4)
	lagged := c.running[4]
	lagged.await(t, "a snapshot in which it has no vote", func() bool { return lagged.restored > 0 })
	fill(4)
	m := c.membershipSoon(1)
	require.ErrorIs(t, leader.Change(ctx, m.ConfigChangeID, raft.Change{Kind: raft.PromoteMember, Replica: 4}), raft.ErrDropped, "only itself knows whether it is up to date")
	c.changeSoon(4, raft.Change{Kind: raft.PromoteMember, Replica: 4}, votes)
	restart()
	c.propose(4, "restarted before a snapshot that has its vote")
	n++
	fill(4)
	restart()
	fill(4)
	require.Len(t, c.running[4].Members(), 4)

	// Its vote counts: with one initial member down, three of four are a majority.
	for _, id := range []uint64{1, 2, 3} {
		if c.leader() != id {
			c.close(id)
			break
		}
	}
	c.propose(4, "three of four")
	n++
	c.converge(n)
}

func TestPromotionRaisesAnEventAndMessagesDoNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedReplicas(t, 2)
		c.openAll()
		c.propose(c.leader(), "begun")
		c.addNonVoter(3)
		c.converge(1)
		time.Sleep(10 * electionTimeout) // an event follows a read, which may need several attempts
		for _, r := range c.running {
			r.membershipEvents.Store(0)
		}

		c.propose(3, "no change")
		c.settle()
		for id, r := range c.running {
			require.Zero(t, r.membershipEvents.Load(), "replica %d", id)
		}

		c.changeSoon(3, raft.Change{Kind: raft.PromoteMember, Replica: 3}, func(m raft.Membership) bool { return m.Member(3).Voting })
		for id, r := range c.running {
			testenv.Eventually(t, fmt.Sprint("an event at replica ", id), func() bool { return r.membershipEvents.Load() > 0 })
		}
	})
}
