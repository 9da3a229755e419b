package clustertest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// startError returns why a replica cannot start. Open says it, or Ready if the others did not answer Open in time.
func startError(ctx context.Context, o quorumlock.Options) error {
	n, err := quorumlock.Open(o)
	if err != nil {
		return err
	}
	return errors.Join(n.Ready(ctx), n.Close())
}

// A sixth replica locks like any other without a vote, and takes the vote of one that
// is removed. The removed one says so, whether it was up or down, and its id is used up.
func TestMembersAddAndRemove(t *testing.T) {
	testenv.SkipSlow(t)
	// Not brisk: a replica that is silent for two election timeouts counts as dead.
	c := testcluster.Open(t, simtest.Lasting)
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	addr, mistaken := c.Joiner(6), testenv.FreeAddresses(t, 1)[0]
	asked := c.Followers()[0]
	require.NoError(t, c.Node(c.Followers()[1]).Admin().AddReplica(ctx, 6, mistaken))
	require.NoError(t, c.Node(asked).Admin().AddReplica(ctx, 6, addr), "a mistake that can be mended")
	require.NoError(t, c.Node(c.Leader()).Admin().AddReplica(ctx, 6, addr), "it is a member already")
	c.OpenNodes(6)
	held, err := c.Node(6).Acquire(ctx, "of the sixth")
	require.NoError(t, err)
	require.NotContains(t, c.Node(6).Status().Voters, uint64(6), "five vote already")
	testenv.Eventually(t, "the sixth has greeted it", func() bool { return bookOf(c.Node(asked)).EverConnected(6) })
	other := c.Joiner(7)
	require.ErrorIs(t, c.Node(asked).Admin().AddReplica(ctx, 6, other), quorumlock.ErrMember, "it has said itself where it is")
	require.ErrorIs(t, c.Node(asked).Admin().AddReplica(ctx, 7, addr), quorumlock.ErrMember, "that is the address of the sixth")

	// Who leads is removed by its own word.
	leader := c.Leader()
	lost, err := c.Node(leader).Acquire(ctx, "of the leader")
	require.NoError(t, err)
	c.Remove(ctx, leader, leader)
	c.AwaitFailure(leader)
	require.ErrorIs(t, lost.Err(), quorumlock.ErrRemoved)
	require.ErrorIs(t, lost.Err(), quorumlock.ErrLost)
	_, err = c.Node(leader).Acquire(ctx, "no more")
	require.ErrorIs(t, err, quorumlock.ErrRemoved)
	status := c.Node(leader).Status()
	require.ErrorIs(t, status.Err, quorumlock.ErrRemoved)
	for _, r := range status.Health.Replicas {
		require.False(t, r.ID == status.ReplicaID && r.Reachable, "it has stopped")
	}
	c.CloseNodes(leader)
	_, err = quorumlock.Open(c.Options[leader])
	require.ErrorIs(t, err, quorumlock.ErrRemoved, "its directory says so")
	c.AwaitMember(6, 6, "the sixth takes the vote", func(m *raft.Member) bool { return m.Voting })
	require.NoError(t, held.Validate(ctx))
	require.NoError(t, c.Node(6).Admin().RemoveReplica(ctx, leader), "it is out already")
	require.ErrorIs(t, c.Node(6).Admin().AddReplica(ctx, leader, other), quorumlock.ErrUsedReplica)
	require.ErrorIs(t, c.Node(6).Admin().RemoveReplica(ctx, 9), quorumlock.ErrNotMember)

	// The sixth votes, and goes on to after a restart, though it joined without a vote.
	c.CloseNodes(6)
	o := c.Options[6]
	o.Join, o.Address = false, other // and it moves
	c.Options[6] = o
	c.OpenNodes(6)
	c.AwaitMember(6, 6, "it votes where it is now", func(m *raft.Member) bool { return m.Voting && m.Address == other })
	c.Lead(ctx, 6, 6)

	// One that is down learns of it when it comes back, even with its directory.
	down := c.Followers()[0]
	c.CloseNodes(down)
	c.Remove(ctx, 6, down)
	n, err := quorumlock.Open(c.Options[down])
	require.NoError(t, err)
	defer func() { require.NoError(t, n.Close()) }()
	require.ErrorIs(t, n.Ready(ctx), quorumlock.ErrRemoved)
	simtest.GoesOn(t, c.Nodes)

	// An initial member's directory that is made anew is no way back either.
	require.NoError(t, n.Close())
	require.NoError(t, os.RemoveAll(c.Options[down].Dir))
	testenv.Eventually(t, "all know that it was removed", func() bool { // others take it for a wiped one
		return !slices.ContainsFunc(c.IDs(), func(id uint64) bool { return !bookOf(c.Node(id)).Removed(down) })
	})
	require.ErrorIs(t, startError(ctx, c.Options[down]), quorumlock.ErrRemoved)
}

// A dead replica is replaced in one call, which says how far it is.
func TestMembersReplace(t *testing.T) {
	testenv.SkipSlow(t)
	zones := map[uint64]string{1: "a", 2: "a", 3: "b", 4: "b", 5: "c"}
	// Not brisk: a replica that is silent for two election timeouts counts as dead.
	c := testcluster.Open(t, simtest.Lasting, func(o *quorumlock.Options) { o.Zone, o.Groups = zones[o.ReplicaID], 3 })
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	addr := c.Joiner(6)
	others := c.Followers()
	dead, asked := others[0], others[1]
	for id, zone := range zones {
		c.AwaitMember(asked, id, "zones are shown", func(m *raft.Member) bool { return m.Zone == zone })
	}
	testenv.Eventually(t, "no warning: 2-2-1 is right", func() bool { return len(c.Node(asked).Status().Warnings) == 0 })
	require.ErrorIs(t, c.Replace(ctx, asked, quorumlock.Replacement{Dead: dead, ID: 6, Address: addr}), quorumlock.ErrReplicaAlive)
	require.Len(t, c.Node(asked).Status().Voters, 5)
	c.CloseNodes(dead)
	c.AwaitDead(asked, dead)
	require.ErrorIs(t, c.Replace(ctx, asked, quorumlock.Replacement{Dead: dead, ID: asked, Address: addr}), quorumlock.ErrMember, "it is elsewhere, as it says")
	require.ErrorIs(t, c.Replace(ctx, asked, quorumlock.Replacement{Dead: dead, ID: asked, Address: c.Options[asked].Address}), quorumlock.ErrMember, "it votes")
	require.Len(t, c.Node(asked).Status().Voters, 5, "nothing was changed")
	short, stop := context.WithCancel(ctx)
	defer stop()
	var steps []string
	note := func(step quorumlock.Step) {
		steps = append(steps, string(step))
		if step == quorumlock.StepAdded {
			stop()
		}
	}
	err := c.Replace(short, asked, quorumlock.Replacement{Dead: dead, ID: 6, Address: addr, OnStep: note})
	require.ErrorIs(t, err, context.Canceled, "the new one does not run")
	require.ErrorIs(t, err, quorumlock.ErrUnfinished)
	require.ErrorContains(t, err, "replica 6 to be started")
	require.Equal(t, []string{"removed", "added"}, steps)
	c.AwaitMember(asked, 6, "no majority waits for a disk that is empty", func(m *raft.Member) bool { return !m.Voting })
	require.Len(t, c.Node(asked).Status().Voters, 4)
	o := c.Options[6]
	if o.Zone = "a"; zones[dead] == "a" {
		o.Zone = "b"
	}
	c.Options[6] = o
	steps = nil
	replaced := make(chan error, 1)
	replace := func(asked uint64, r quorumlock.Replacement) {
		err := c.Replace(ctx, asked, r)
		if err != nil {
			t.Errorf("replace %d by %d: %v", r.Dead, r.ID, err) // while the new one is waited for
		}
		replaced <- err
	}
	go replace(c.IDs()[0], quorumlock.Replacement{Dead: dead, ID: 6, Address: addr, OnStep: note})
	c.OpenNodes(6)
	require.NoError(t, <-replaced)
	require.Equal(t, []string{"removed", "added"}, steps[:2])
	require.Equal(t, "has vote", steps[len(steps)-1])
	c.AwaitMember(6, 6, "it knows of its vote", func(m *raft.Member) bool { return m.Voting })
	require.Contains(t, c.Node(6).Status().Voters, uint64(6))
	simtest.GoesOn(t, c.Nodes)
	testenv.Eventually(t, "a warning of the zone that has three votes now", func() bool {
		all := c.Node(asked).Status().Warnings
		return len(all) == 1 && strings.Contains(all[0], fmt.Sprintf("zone %q has 3 of 5 votes", o.Zone))
	})

	// A disk that is wiped makes a dead replica of it, which runs and says what to do.
	c.CloseNodes(6)
	o.Dir = t.TempDir()
	wiped, err := quorumlock.Open(o)
	require.NoError(t, err, "it knows nobody who could tell it")
	defer func() { require.NoError(t, wiped.Close()) }()
	err = wiped.Ready(ctx)
	require.ErrorIs(t, err, quorumlock.ErrWiped)
	require.ErrorContains(t, err, "quorumlock members replace -reason lost-disk 6 7 "+o.Address)
	c.AwaitDead(asked, 6)
	addr = c.Joiner(7)
	go replace(asked, quorumlock.Replacement{Dead: 6, ID: 7, Address: addr})
	c.OpenNodes(7)
	require.NoError(t, <-replaced)
	simtest.GoesOn(t, c.Nodes)
}

// A removal that was interrupted between two groups leaves the replica at work in those
// that it is in, and is completed by the same call. So is that of one whose addition was
// interrupted.
func TestMembersInterrupted(t *testing.T) {
	c := testcluster.Open(t, simtest.Brisk, func(o *quorumlock.Options) { o.Groups = 2 })
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	testenv.Eventually(t, "5 is out of the first group", func() bool {
		m, err := simtest.Membership(ctx, c.Node(1), 0)
		require.NoError(t, err)
		if !m.Removed[5] {
			_ = probe.Engine(c.Node(1), 0).Change(ctx, m.ConfigChangeID, raft.Change{Kind: raft.RemoveMember, Replica: 5})
		}
		return m.Removed[5]
	})
	require.NotContains(t, c.RemovedOfAll(1), uint64(5), "its peers may not refuse it yet")
	s, err := simtest.Membership(ctx, c.Node(5), 1)
	require.NoError(t, err)
	require.True(t, s.Member(5).Voting)
	require.NoError(t, probe.Err(c.Node(5)))
	c.Remove(ctx, 1, 5)
	c.AwaitFailure(5)
	require.ErrorIs(t, probe.Err(c.Node(5)), quorumlock.ErrRemoved)
	c.CloseNodes(5)

	testenv.Eventually(t, "6 is in the first group", func() bool {
		m, err := simtest.Membership(ctx, c.Node(1), 0)
		require.NoError(t, err)
		if m.Member(6) == nil {
			_ = probe.Engine(c.Node(1), 0).Change(ctx, m.ConfigChangeID, raft.Change{Kind: raft.AddMember, Replica: 6})
		}
		return m.Member(6) != nil
	})
	c.Remove(ctx, 1, 6) // it was to be a member
	require.Contains(t, c.RemovedOfAll(1), uint64(6))
	simtest.GoesOn(t, c.Nodes)
}

// One by one all initial members are replaced while a lock is fought over; then those who came
// later are all restarted, with nothing to know each other by but what they were told.
func TestMembersAllReplaced(t *testing.T) {
	testenv.SkipSlow(t)
	c := testcluster.Open(t, simtest.Brisk, func(o *quorumlock.Options) { o.Groups = 2 })
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	var fights errgroup.Group
	var guard fencing.MemGuard
	var grants atomic.Int64
	leave := make(map[uint64]func())
	fight := func(id uint64) {
		n := c.Node(id)
		ctx, cancel := context.WithCancel(t.Context())
		left := make(chan struct{})
		leave[id] = func() { cancel(); <-left }
		fights.Go(func() error {
			defer close(left)
			for ; ; testenv.Breathe() {
				err := n.Do(ctx, "fought over", func(held context.Context, token fencing.Token) error {
					if err := guard.Admit(held, "fought over", token); err != nil {
						return fmt.Errorf("two at once: %w", err)
					}
					grants.Add(1)
					return nil
				})
				if errors.Is(err, context.Canceled) {
					return nil
				}
				if err != nil {
					return err
				}
			}
		})
	}
	for _, id := range c.IDs() {
		fight(id)
	}
	for old := uint64(1); old <= 5; old++ {
		id := old + 5
		addr := c.Joiner(id)
		require.NoError(t, c.Node(old).Admin().AddReplica(ctx, id, addr))
		c.OpenNodes(id)
		fight(id)
		leave[old]()
		testenv.Eventually(t, "it holds nothing", func() bool { return probe.Look(c.Node(old)).Idle }) // or that would be free only within its TTL
		c.Remove(ctx, id, old)
		c.AwaitFailure(old)
		require.ErrorIs(t, probe.Err(c.Node(old)), quorumlock.ErrRemoved)
		c.CloseNodes(old)
		c.AwaitMember(id, id, "it takes the vote", func(m *raft.Member) bool { return m.Voting })
	}
	before := grants.Load()
	testenv.Eventually(t, "grants", func() bool { return grants.Load() > before })
	for _, id := range c.IDs() {
		leave[id]()
	}
	require.NoError(t, fights.Wait())
	c.CloseNodes(c.IDs()...)

	for id := uint64(6); id <= 10; id++ {
		o := c.Options[id]
		o.Join = false
		c.Options[id] = o
	}
	c.OpenNodes(6, 7, 8, 9, 10)
	require.Len(t, c.Node(6).Status().Voters, 5)
	simtest.GoesOn(t, c.Nodes)
	simtest.Settled(t, c.Nodes)
}

// When no initial member is left, those who are started with the Members of then and empty
// directories find a member of today at an initial member's address, and do not bootstrap the cluster a
// second time. An initial member that is started again may have Join in place of Members.
func TestMembersOutOfDate(t *testing.T) {
	testenv.SkipSlow(t)
	for name, named := range map[string]func(*quorumlock.Options){"plain": func(*quorumlock.Options) {}, "TLS": namedBy(t, newCA(t, "ca"))} {
		t.Run(name, func(t *testing.T) {
			testMembersOutOfDate(t, named)
		})
	}
}

func testMembersOutOfDate(t *testing.T, named func(*quorumlock.Options)) {
	c := testcluster.OpenAt(t, testenv.FreeAddresses(t, 3), simtest.Brisk, named)
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()
	c.CloseNodes(2)
	initialMembers := []quorumlock.Options{c.Options[1], c.Options[2]} // a majority of the three
	o := c.Options[2]
	o.Members, o.Join = nil, true
	c.Options[2] = o
	c.OpenNodes(2)
	simtest.GoesOn(t, c.Nodes)

	for i, by := range []uint64{2, 3, 4} {
		old, id := uint64(i+1), uint64(i+4)
		c.Joiner(id)
		o := c.Options[id]
		named(&o)
		if old == 3 {
			o.Address = c.Options[old].Address // it takes the place of an initial member
		}
		c.Options[id] = o
		c.Remove(ctx, by, old)
		c.AwaitFailure(old)
		c.CloseNodes(old)
		require.NoError(t, c.Node(by).Admin().AddReplica(ctx, id, o.Address))
		c.OpenNodes(id)
		c.AwaitMember(id, id, "it takes the vote", func(m *raft.Member) bool { return m.Voting })
	}
	simtest.GoesOn(t, c.Nodes)

	for _, away := range []bool{false, true} { // the member at the old address, while they start
		if away {
			c.CloseNodes(6)
		}
		var opened []*quorumlock.Node
		for _, o := range initialMembers {
			o.Dir = t.TempDir()
			n, err := quorumlock.Open(o)
			if err != nil {
				require.ErrorIs(t, err, quorumlock.ErrMembers)
				continue
			}
			defer n.Close()
			opened = append(opened, n)
		}
		if away {
			require.Len(t, opened, 2)
			c.OpenNodes(6)
		}
		for _, n := range opened {
			require.ErrorIs(t, n.Ready(ctx), quorumlock.ErrMembers, "it bootstraps a second cluster")
			require.NoError(t, n.Close())
		}
	}
	simtest.GoesOn(t, c.Nodes)
}

// An initial member that starts for the first time when another one was replaced at its address is
// a member all the same, as those who know of that tell it. One that is told of nobody's
// removal and finds two initial members in each other's place says so.
func TestMembersLateInitialMember(t *testing.T) {
	testenv.SkipSlow(t)
	addrs := testenv.FreeAddresses(t, 4)
	members := map[uint64]string{1: addrs[0], 2: addrs[1], 3: addrs[2], 4: addrs[3]}
	c := testcluster.OpenAt(t, addrs[:3], simtest.Brisk, shortMeetTime, func(o *quorumlock.Options) { o.Members = members })
	ctx, cancel := context.WithTimeout(t.Context(), 2*testenv.Patience)
	defer cancel()

	late := c.Options[1]
	probe.SetFaults(&late, nil) // it waits for as long as in production
	late.ReplicaID, late.Address, late.Dir = 4, addrs[3], t.TempDir()
	late.Members = map[uint64]string{1: addrs[1], 2: addrs[0], 3: testenv.FreeAddresses(t, 1)[0], 4: addrs[3]}
	err := startError(ctx, late)
	require.ErrorIs(t, err, quorumlock.ErrMembers)
	require.ErrorContains(t, err, fmt.Sprintf("Members {1: %q, 2: %q", addrs[1], addrs[0]))
	late.Members = members

	c.Remove(ctx, 1, 2)
	c.CloseNodes(2)
	c.Joiner(6)
	o := c.Options[6]
	o.Address = addrs[1]
	c.Options[6] = o
	require.NoError(t, c.Node(1).Admin().AddReplica(ctx, 6, o.Address))
	c.OpenNodes(6)
	testenv.Eventually(t, "it starts", func() bool { // when those who know have answered in time
		n, err := quorumlock.Open(late)
		if err != nil {
			require.ErrorIs(t, err, quorumlock.ErrMembers)
			return false
		}
		c.Mu.Lock()
		c.Nodes[4] = n
		c.Mu.Unlock()
		return true
	})
	require.NoError(t, c.Node(4).Ready(ctx))
	simtest.GoesOn(t, c.Nodes)
}
