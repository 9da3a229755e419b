package replica

import (
	"context"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// welcomed is a cluster of four initial members of which some others are members without a
// vote, over a network that can be cut.
func welcomed(t *testing.T, others ...uint64) (*replicas, *lab.PeerFaults) {
	t.Helper()
	c, network := newSimulatedReplicas(t, 4), lab.NewPeerFaults(1)
	for id := range c.options {
		c.change(id, func(o *Config) { o.Faults = network })
	}
	c.openAll()
	leader := c.leader()
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	for i, addr := range testenv.FreeAddresses(t, len(others)) {
		id := others[i]
		require.NoError(t, c.running[leader].host.AnnounceAddress(ctx, id, addr))
		c.changeSoon(leader, raft.Change{Kind: raft.AddMember, Replica: id}, func(m raft.Membership) bool { return m.Member(id) != nil })
		o := c.options[1]
		o.ReplicaID, o.Address, o.Members, o.Join, o.Dir = id, addr, nil, true, t.TempDir()
		c.options[id] = o
		c.open(id)
		require.False(t, c.membershipSoon(id).Member(id).Voting)
	}
	return c, network
}

// A replica takes a vote only with the welcome, now, of more than half of those who vote: of
// two copies of it, which no voter knows both, at most one can have that. Half of them do not
// do, nor those who have no vote, nor itself, nor who welcomed it before.
func TestReplicaVotesByMostVoters(t *testing.T) { synctest.Test(t, testReplicaVotesByMostVoters) }

func testReplicaVotesByMostVoters(t *testing.T) {
	c, network := welcomed(t, 5, 6, 7)
	leader := c.leader()
	initialMembers := slices.DeleteFunc([]uint64{1, 2, 3, 4}, func(id uint64) bool { return id == leader })
	for _, id := range []uint64{1, 2, 3, 4, 6, 7} { // so each has welcomed it once
		ctx, cancel := context.WithTimeout(t.Context(), enough)
		defer cancel()
		testenv.Eventually(t, "a welcome", func() bool {
			_, err := c.running[5].host.(*Replica).peers.Dial(ctx, id, c.options[id].Address)
			return err == nil
		})
	}
	network.Cut(5, initialMembers[0])
	network.Cut(5, initialMembers[1])
	ask := func() error { // the leader hears it, and most voters would confirm what it asks for
		ctx, cancel := context.WithTimeout(t.Context(), enough)
		defer cancel()
		return c.running[5].Change(ctx, c.membershipSoon(5).ConfigChangeID, raft.Change{Kind: raft.PromoteMember, Replica: 5})
	}
	for range 3 {
		err := ask()
		require.ErrorIs(t, err, raft.ErrDropped)
		require.ErrorContains(t, err, "of 4 voters answered")
	}
	require.False(t, c.membershipSoon(leader).Member(5).Voting)
	network.Reconnect()
	network.Cut(5, initialMembers[0])
	c.changeSoon(5, raft.Change{Kind: raft.PromoteMember, Replica: 5}, func(m raft.Membership) bool { return m.Member(5).Voting })
}

// A replica of which one voter knows a copy takes no vote, though all others welcome it.
func TestReplicaCopiedTakesNoVote(t *testing.T) { synctest.Test(t, testReplicaCopiedTakesNoVote) }

func testReplicaCopiedTakesNoVote(t *testing.T) {
	c, network := welcomed(t, 5)
	c.close(5)
	original, leader := c.options[5], c.leader()
	knows := uint64(1)
	if leader == knows {
		knows = 2
	}
	for id := range uint64(5) {
		if id != 0 && id != knows {
			network.Cut(5, id)
		}
	}
	c.change(5, func(o *Config) { o.Dir, o.Address = t.TempDir(), testenv.FreeAddresses(t, 1)[0] })
	require.NoError(t, os.CopyFS(c.options[5].Dir, os.DirFS(original.Dir)))
	c.open(5)
	testenv.Eventually(t, "one voter knows the copy", func() bool {
		return c.running[knows].host.(*Replica).PeerStore().Address(5) == c.options[5].Address
	})
	c.close(5)

	network.Reconnect()
	network.Cut(5, knows)
	c.options[5] = original
	c.open(5)
	at := c.membershipSoon(5).ConfigChangeID
	network.Reconnect()
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	var rejection *peer.Rejection
	require.ErrorAs(t, c.running[5].Change(ctx, at, raft.Change{Kind: raft.PromoteMember, Replica: 5}), &rejection)
	require.Equal(t, peer.CodeWrongOrStaleDisk, rejection.Code)
	require.Equal(t, knows, rejection.By)
	require.ErrorIs(t, nextOf(t, c.running[5].refused), errs.ErrWiped)
	require.False(t, c.membershipSoon(leader).Member(5).Voting)
}

// What docs/design/engine.md says of ticks and heartbeats holds for every timeout.
func TestTicks(t *testing.T) {
	for timeout := 100 * time.Millisecond; timeout <= time.Minute; timeout += time.Millisecond {
		tick := tickInterval(timeout)
		election, heartbeat := ticks(timeout)
		shortest, longest := time.Duration(election-1)*tick, time.Duration(2*election-1)*tick
		if longest > timeout || longest < timeout*4/5 || shortest < timeout*3/8 || time.Duration(2*heartbeat)*tick > shortest {
			t.Fatalf("timeout %v: followers wait for %v to %v, heartbeats come every %v", timeout, shortest, longest, time.Duration(heartbeat)*tick)
		}
	}
}
