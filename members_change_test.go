package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
	"github.com/quorumlock/quorumlock/internal/testenv"
)

// joiner prepares the options of a replica that is added to the cluster.
func (c *cluster) joiner(id uint64) (address string) {
	c.t.Helper()
	o := c.options[1]
	o.ReplicaID, o.Address, o.Members, o.Join, o.Dir = id, freeAddresses(c.t, 1)[0], nil, true, c.t.TempDir()
	c.options[id] = o
	return o.Address
}

// membership asks a group for its members until a majority answers.
func membership(ctx context.Context, n *Node, group int) (raft.Membership, error) {
	for {
		try, cancel := context.WithTimeout(ctx, XOptions(n).ElectionTimeout)
		m, err := XEngine(n, group).Membership(try)
		cancel()
		if err == nil || errors.Is(err, raft.ErrLeft) || XErr(n) != nil {
			return m, err
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return m, err
		}
	}
}

// awaitFailure waits until a replica has given up, as one does that was removed.
func (c *cluster) awaitFailure(id uint64) {
	c.t.Helper()
	eventually(c.t, "the replica gives up", func() bool { return XErr(c.node(id)) != nil })
}

// awaitMember waits until node asked shows a member as want says.
func (c *cluster) awaitMember(asked, id uint64, what string, want func(m *raft.Member) bool) {
	c.t.Helper()
	eventually(c.t, what, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		m, err := membership(ctx, c.node(asked), 0)
		return err == nil && want(m.Member(id))
	})
}

// awaitDead waits until no member that node asked can ask has heard another of late.
func (c *cluster) awaitDead(asked, id uint64) {
	c.t.Helper()
	eventually(c.t, "it is taken for dead", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		m, err := membership(ctx, c.node(asked), 0)
		return err == nil && !XHost(c.node(asked)).Alive(ctx, m.IDs())[id]
	})
}

// remove removes a replica by the word of another. Where the others do not answer in time, the call refuses and has
// changed nothing.
func (c *cluster) remove(ctx context.Context, asked, id uint64) {
	c.t.Helper()
	err := c.node(asked).Admin().RemoveReplica(ctx, id)
	for errors.Is(err, ErrMajority) {
		err = c.node(asked).Admin().RemoveReplica(ctx, id)
	}
	require.NoError(c.t, err)
}

// replace replaces a replica in the same way.
func (c *cluster) replace(ctx context.Context, asked uint64, r Replacement) error {
	err := c.node(asked).Admin().ReplaceReplica(ctx, r)
	for errors.Is(err, ErrMajority) {
		err = c.node(asked).Admin().ReplaceReplica(ctx, r)
	}
	return err
}

// removedOfAll returns who is out of all groups, as a replica has it.
func (c *cluster) removedOfAll(asked uint64) (removed map[uint64]bool) {
	c.t.Helper()
	eventually(c.t, "a majority answers", func() bool {
		var err error
		removed, err = XHost(c.node(asked)).(*replica.Replica).RemovedOfAll()
		return err == nil
	})
	return removed
}

// startError returns why a replica cannot start. Open says it, or Ready if the others did not answer Open in time.
func startError(ctx context.Context, o Options) error {
	n, err := Open(o)
	if err != nil {
		return err
	}
	return errors.Join(n.Ready(ctx), n.Close())
}

// A sixth replica locks like any other without a vote, and takes the vote of one that
// is removed. The removed one says so, whether it was up or down, and its id is used up.
func TestMembersAddAndRemove(t *testing.T) {
	skipSlow(t)
	// Not brisk: a replica that is silent for two election timeouts counts as dead.
	c := newCluster(t, lasting)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	addr, mistaken := c.joiner(6), freeAddresses(t, 1)[0]
	asked := c.followers()[0]
	require.NoError(t, c.node(c.followers()[1]).Admin().AddReplica(ctx, 6, mistaken))
	require.NoError(t, c.node(asked).Admin().AddReplica(ctx, 6, addr), "a mistake that can be mended")
	require.NoError(t, c.node(c.leader()).Admin().AddReplica(ctx, 6, addr), "it is a member already")
	c.openNodes(6)
	held, err := c.node(6).Acquire(ctx, "of the sixth")
	require.NoError(t, err)
	require.NotContains(t, c.node(6).Status().Voters, uint64(6), "five vote already")
	eventually(t, "the sixth has greeted it", func() bool { return bookOf(c.node(asked)).Heard(6) })
	other := c.joiner(7)
	require.ErrorIs(t, c.node(asked).Admin().AddReplica(ctx, 6, other), ErrMember, "it has said itself where it is")
	require.ErrorIs(t, c.node(asked).Admin().AddReplica(ctx, 7, addr), ErrMember, "that is the address of the sixth")

	// Who leads is removed by its own word.
	leader := c.leader()
	lost, err := c.node(leader).Acquire(ctx, "of the leader")
	require.NoError(t, err)
	c.remove(ctx, leader, leader)
	c.awaitFailure(leader)
	require.ErrorIs(t, lost.Err(), ErrRemoved)
	require.ErrorIs(t, lost.Err(), ErrLost)
	_, err = c.node(leader).Acquire(ctx, "no more")
	require.ErrorIs(t, err, ErrRemoved)
	require.ErrorIs(t, c.node(leader).Status().Err, ErrRemoved)
	c.closeNodes(leader)
	_, err = Open(c.options[leader])
	require.ErrorIs(t, err, ErrRemoved, "its directory says so")
	c.awaitMember(6, 6, "the sixth takes the vote", func(m *raft.Member) bool { return m.Voting })
	require.NoError(t, held.Validate(ctx))
	require.NoError(t, c.node(6).Admin().RemoveReplica(ctx, leader), "it is out already")
	require.ErrorIs(t, c.node(6).Admin().AddReplica(ctx, leader, other), ErrUsedReplica)
	require.ErrorIs(t, c.node(6).Admin().RemoveReplica(ctx, 9), ErrNotMember)

	// The sixth votes, and goes on to after a restart, though it joined without a vote.
	c.closeNodes(6)
	o := c.options[6]
	o.Join, o.Address = false, other // and it moves
	c.options[6] = o
	c.openNodes(6)
	c.awaitMember(6, 6, "it votes where it is now", func(m *raft.Member) bool { return m.Voting && m.Address == other })
	c.lead(ctx, 6, 6)

	// One that is down learns of it when it comes back, even with its directory.
	down := c.followers()[0]
	c.closeNodes(down)
	c.remove(ctx, 6, down)
	n, err := Open(c.options[down])
	require.NoError(t, err)
	defer func() { require.NoError(t, n.Close()) }()
	require.ErrorIs(t, n.Ready(ctx), ErrRemoved)
	goesOn(t, c.nodes)

	// An initial member's directory that is made anew is no way back either.
	require.NoError(t, n.Close())
	require.NoError(t, os.RemoveAll(c.options[down].Dir))
	eventually(t, "all know that it was removed", func() bool { // others take it for a wiped one
		return !slices.ContainsFunc(c.ids(), func(id uint64) bool { return !bookOf(c.node(id)).Removed(down) })
	})
	require.ErrorIs(t, startError(ctx, c.options[down]), ErrRemoved)
}

// A dead replica is replaced in one call, which says how far it is.
func TestMembersReplace(t *testing.T) {
	skipSlow(t)
	zones := map[uint64]string{1: "a", 2: "a", 3: "b", 4: "b", 5: "c"}
	// Not brisk: a replica that is silent for two election timeouts counts as dead.
	c := newCluster(t, lasting, func(o *Options) { o.Zone, o.Groups = zones[o.ReplicaID], 3 })
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	addr := c.joiner(6)
	others := c.followers()
	dead, asked := others[0], others[1]
	for id, zone := range zones {
		c.awaitMember(asked, id, "zones are shown", func(m *raft.Member) bool { return m.Zone == zone })
	}
	eventually(t, "no warning: 2-2-1 is right", func() bool { return len(c.node(asked).Status().Warnings) == 0 })
	require.ErrorIs(t, c.replace(ctx, asked, Replacement{Dead: dead, ID: 6, Address: addr}), ErrReplicaAlive)
	require.Len(t, c.node(asked).Status().Voters, 5)
	c.closeNodes(dead)
	c.awaitDead(asked, dead)
	require.ErrorIs(t, c.replace(ctx, asked, Replacement{Dead: dead, ID: asked, Address: addr}), ErrMember, "it is elsewhere, as it says")
	require.ErrorIs(t, c.replace(ctx, asked, Replacement{Dead: dead, ID: asked, Address: c.options[asked].Address}), ErrMember, "it votes")
	require.Len(t, c.node(asked).Status().Voters, 5, "nothing was changed")
	short, stop := context.WithCancel(ctx)
	defer stop()
	var steps []string
	note := func(step Step) {
		steps = append(steps, string(step))
		if step == StepAdded {
			stop()
		}
	}
	err := c.replace(short, asked, Replacement{Dead: dead, ID: 6, Address: addr, OnStep: note})
	require.ErrorIs(t, err, context.Canceled, "the new one does not run")
	require.ErrorIs(t, err, ErrUnfinished)
	require.ErrorContains(t, err, "replica 6 to be started")
	require.Equal(t, []string{"removed", "added"}, steps)
	c.awaitMember(asked, 6, "no majority waits for a disk that is empty", func(m *raft.Member) bool { return !m.Voting })
	require.Len(t, c.node(asked).Status().Voters, 4)
	o := c.options[6]
	if o.Zone = "a"; zones[dead] == "a" {
		o.Zone = "b"
	}
	c.options[6] = o
	steps = nil
	replaced := make(chan error, 1)
	replace := func(asked uint64, r Replacement) {
		err := c.replace(ctx, asked, r)
		if err != nil {
			t.Errorf("replace %d by %d: %v", r.Dead, r.ID, err) // while the new one is waited for
		}
		replaced <- err
	}
	go replace(c.ids()[0], Replacement{Dead: dead, ID: 6, Address: addr, OnStep: note})
	c.openNodes(6)
	require.NoError(t, <-replaced)
	require.Equal(t, []string{"removed", "added"}, steps[:2])
	require.Equal(t, "has vote", steps[len(steps)-1])
	c.awaitMember(6, 6, "it knows of its vote", func(m *raft.Member) bool { return m.Voting })
	require.Contains(t, c.node(6).Status().Voters, uint64(6))
	goesOn(t, c.nodes)
	eventually(t, "a warning of the zone that has three votes now", func() bool {
		all := c.node(asked).Status().Warnings
		return len(all) == 1 && strings.Contains(all[0], fmt.Sprintf("zone %q has 3 of 5 votes", o.Zone))
	})

	// A disk that is wiped makes a dead replica of it, which runs and says what to do.
	c.closeNodes(6)
	o.Dir = t.TempDir()
	wiped, err := Open(o)
	require.NoError(t, err, "it knows nobody who could tell it")
	defer func() { require.NoError(t, wiped.Close()) }()
	err = wiped.Ready(ctx)
	require.ErrorIs(t, err, ErrWiped)
	require.ErrorContains(t, err, "ReplaceReplica(ctx, Replacement{Dead: 6, ID: id, Address: address})")
	c.awaitDead(asked, 6)
	addr = c.joiner(7)
	go replace(asked, Replacement{Dead: 6, ID: 7, Address: addr})
	c.openNodes(7)
	require.NoError(t, <-replaced)
	goesOn(t, c.nodes)
}

// A removal that was interrupted between two groups leaves the replica at work in those
// that it is in, and is completed by the same call. So is that of one whose addition was
// interrupted.
func TestMembersInterrupted(t *testing.T) {
	c := newCluster(t, brisk, func(o *Options) { o.Groups = 2 })
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	eventually(t, "5 is out of the first group", func() bool {
		m, err := membership(ctx, c.node(1), 0)
		require.NoError(t, err)
		if !m.Removed[5] {
			_ = XEngine(c.node(1), 0).Change(ctx, m.Last, raft.Change{Kind: raft.RemoveMember, Replica: 5})
		}
		return m.Removed[5]
	})
	require.NotContains(t, c.removedOfAll(1), uint64(5), "its peers may not refuse it yet")
	s, err := membership(ctx, c.node(5), 1)
	require.NoError(t, err)
	require.True(t, s.Member(5).Voting)
	require.NoError(t, XErr(c.node(5)))
	c.remove(ctx, 1, 5)
	c.awaitFailure(5)
	require.ErrorIs(t, XErr(c.node(5)), ErrRemoved)
	c.closeNodes(5)

	eventually(t, "6 is in the first group", func() bool {
		m, err := membership(ctx, c.node(1), 0)
		require.NoError(t, err)
		if m.Member(6) == nil {
			_ = XEngine(c.node(1), 0).Change(ctx, m.Last, raft.Change{Kind: raft.AddMember, Replica: 6})
		}
		return m.Member(6) != nil
	})
	c.remove(ctx, 1, 6) // it was to be a member
	require.Contains(t, c.removedOfAll(1), uint64(6))
	goesOn(t, c.nodes)
}

// One by one all initial members are replaced while a lock is fought over; then those who came
// later are all restarted, with nothing to know each other by but what they were told.
func TestMembersAllReplaced(t *testing.T) {
	skipSlow(t)
	c := newCluster(t, brisk, func(o *Options) { o.Groups = 2 })
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	var fights errgroup.Group
	var guard fencing.MemGuard
	var grants atomic.Int64
	leave := make(map[uint64]func())
	fight := func(id uint64) {
		n := c.node(id)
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
	for _, id := range c.ids() {
		fight(id)
	}
	for old := uint64(1); old <= 5; old++ {
		id := old + 5
		addr := c.joiner(id)
		require.NoError(t, c.node(old).Admin().AddReplica(ctx, id, addr))
		c.openNodes(id)
		fight(id)
		leave[old]()
		eventually(t, "it holds nothing", func() bool { return lab.Look(c.node(old)).Idle }) // or that would be free only within its TTL
		c.remove(ctx, id, old)
		c.awaitFailure(old)
		require.ErrorIs(t, XErr(c.node(old)), ErrRemoved)
		c.closeNodes(old)
		c.awaitMember(id, id, "it takes the vote", func(m *raft.Member) bool { return m.Voting })
	}
	before := grants.Load()
	eventually(t, "grants", func() bool { return grants.Load() > before })
	for _, id := range c.ids() {
		leave[id]()
	}
	require.NoError(t, fights.Wait())
	c.closeNodes(c.ids()...)

	for id := uint64(6); id <= 10; id++ {
		o := c.options[id]
		o.Join = false
		c.options[id] = o
	}
	c.openNodes(6, 7, 8, 9, 10)
	require.Len(t, c.node(6).Status().Voters, 5)
	goesOn(t, c.nodes)
	settled(t, c.nodes)
}

// When no initial member is left, those who are started with the Members of then and empty
// directories find a member of today at an initial member's address, and do not bootstrap the cluster a
// second time. An initial member that is started again may have Join in place of Members.
func TestMembersOutOfDate(t *testing.T) {
	skipSlow(t)
	for name, named := range map[string]func(*Options){"plain": func(*Options) {}, "TLS": namedBy(t, newCA(t, "ca"))} {
		t.Run(name, func(t *testing.T) {
			testMembersOutOfDate(t, named)
		})
	}
}

func testMembersOutOfDate(t *testing.T, named func(*Options)) {
	c := newClusterAt(t, freeAddresses(t, 3), brisk, named)
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	c.closeNodes(2)
	initialMembers := []Options{c.options[1], c.options[2]} // a majority of the three
	o := c.options[2]
	o.Members, o.Join = nil, true
	c.options[2] = o
	c.openNodes(2)
	goesOn(t, c.nodes)

	for i, by := range []uint64{2, 3, 4} {
		old, id := uint64(i+1), uint64(i+4)
		c.joiner(id)
		o := c.options[id]
		named(&o)
		if old == 3 {
			o.Address = c.options[old].Address // it takes the place of an initial member
		}
		c.options[id] = o
		c.remove(ctx, by, old)
		c.awaitFailure(old)
		c.closeNodes(old)
		require.NoError(t, c.node(by).Admin().AddReplica(ctx, id, o.Address))
		c.openNodes(id)
		c.awaitMember(id, id, "it takes the vote", func(m *raft.Member) bool { return m.Voting })
	}
	goesOn(t, c.nodes)

	for _, away := range []bool{false, true} { // the member at the old address, while they start
		if away {
			c.closeNodes(6)
		}
		var opened []*Node
		for _, o := range initialMembers {
			o.Dir = t.TempDir()
			n, err := Open(o)
			if err != nil {
				require.ErrorIs(t, err, ErrMembers)
				continue
			}
			defer n.Close()
			opened = append(opened, n)
		}
		if away {
			require.Len(t, opened, 2)
			c.openNodes(6)
		}
		for _, n := range opened {
			require.ErrorIs(t, n.Ready(ctx), ErrMembers, "it bootstraps a second cluster")
			require.NoError(t, n.Close())
		}
	}
	goesOn(t, c.nodes)
}

// An initial member that starts for the first time when another one was replaced at its address is
// a member all the same, as those who know of that tell it. One that is told of nobody's
// removal and finds two initial members in each other's place says so.
func TestMembersLateInitialMember(t *testing.T) {
	skipSlow(t)
	addrs := freeAddresses(t, 4)
	members := map[uint64]string{1: addrs[0], 2: addrs[1], 3: addrs[2], 4: addrs[3]}
	c := newClusterAt(t, addrs[:3], brisk, shortMeetTime, func(o *Options) { o.Members = members })
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()

	late := c.options[1]
	XSetFaults(&late, nil) // it waits for as long as in production
	late.ReplicaID, late.Address, late.Dir = 4, addrs[3], t.TempDir()
	late.Members = map[uint64]string{1: addrs[1], 2: addrs[0], 3: freeAddresses(t, 1)[0], 4: addrs[3]}
	err := startError(ctx, late)
	require.ErrorIs(t, err, ErrMembers)
	require.ErrorContains(t, err, fmt.Sprintf("Members {1: %q, 2: %q", addrs[1], addrs[0]))
	late.Members = members

	c.remove(ctx, 1, 2)
	c.closeNodes(2)
	c.joiner(6)
	o := c.options[6]
	o.Address = addrs[1]
	c.options[6] = o
	require.NoError(t, c.node(1).Admin().AddReplica(ctx, 6, o.Address))
	c.openNodes(6)
	eventually(t, "it starts", func() bool { // when those who know have answered in time
		n, err := Open(late)
		if err != nil {
			require.ErrorIs(t, err, ErrMembers)
			return false
		}
		c.mu.Lock()
		c.nodes[4] = n
		c.mu.Unlock()
		return true
	})
	require.NoError(t, c.node(4).Ready(ctx))
	goesOn(t, c.nodes)
}
