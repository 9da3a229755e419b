package members_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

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

// A sixth replica locks like any other without a vote, and takes the vote of one that
// is removed. The removed one says so, whether it was up or down, and its id is used up.
func TestMembersAddAndRemove(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Lasting).Up()
		ctx := testenv.Within(t, testenv.Patience)
		addr, mistaken := c.Schedule().Address, c.NewAddress()
		asked := c.FollowerIDs()[0]
		require.NoError(t, c.Replica(c.FollowerIDs()[1]).Admin().AddReplica(ctx, 6, mistaken))
		require.NoError(t, c.Replica(asked).Admin().AddReplica(ctx, 6, addr), "a mistake that can be mended")
		require.NoError(t, c.Replica(c.LeaderID()).Admin().AddReplica(ctx, 6, addr), "it is a member already")
		c.StartReplicas(6)
		held, err := c.Replica(6).Acquire(ctx, "of the sixth")
		require.NoError(t, err)
		require.NotContains(t, c.Replica(6).Status().Voters, uint64(6), "five vote already")
		testenv.Eventually(t, "the sixth has greeted it", func() bool { return c.Replica(asked).PeerStore().EverConnected(6) })
		other := c.NewAddress()
		require.ErrorIs(t, c.Replica(asked).Admin().AddReplica(ctx, 6, other), quorumlock.ErrMember, "it has said itself where it is")
		require.ErrorIs(t, c.Replica(asked).Admin().AddReplica(ctx, 7, addr), quorumlock.ErrMember, "that is the address of the sixth")

		// Who leads is removed by its own word.
		leader := c.LeaderID()
		lost, err := c.Replica(leader).Acquire(ctx, "of the leader")
		require.NoError(t, err)
		c.Replica(leader).Remove(ctx, leader)
		c.Replica(leader).AwaitFailure()
		require.ErrorIs(t, lost.Err(), quorumlock.ErrRemoved)
		require.ErrorIs(t, lost.Err(), quorumlock.ErrLost)
		_, err = c.Replica(leader).Acquire(ctx, "no more")
		require.ErrorIs(t, err, quorumlock.ErrRemoved)
		status := c.Replica(leader).Status()
		require.ErrorIs(t, status.Err, quorumlock.ErrRemoved)
		for _, r := range status.Health.Replicas {
			require.False(t, r.ID == status.ReplicaID && r.Reachable, "it has stopped")
		}
		c.StopReplicas(leader)
		err = c.Replica(leader).Open()
		require.ErrorIs(t, err, quorumlock.ErrRemoved, "its directory says so")
		c.Replica(6).AwaitMember(6, "the sixth takes the vote", func(m *raft.Member) bool { return m.Voting })
		require.NoError(t, held.Validate(ctx))
		require.NoError(t, c.Replica(6).Admin().RemoveReplica(ctx, leader), "it is out already")
		require.ErrorIs(t, c.Replica(6).Admin().AddReplica(ctx, leader, other), quorumlock.ErrUsedReplica)
		require.ErrorIs(t, c.Replica(6).Admin().RemoveReplica(ctx, 9), quorumlock.ErrNotMember)

		// The sixth votes, and goes on to after a restart, though it joined without a vote.
		c.StopReplicas(6)
		c.Replica(6).Options.Join = false
		c.Replica(6).MoveTo(other)
		c.StartReplicas(6)
		c.Replica(6).AwaitMember(6, "it votes where it is now", func(m *raft.Member) bool { return m.Voting && m.Address == other })
		c.Replica(6).Transfer(ctx, 6)

		// One that is down learns of it when it comes back, even with its directory.
		down := c.FollowerIDs()[0]
		c.StopReplicas(down)
		c.Replica(6).Remove(ctx, down)
		n, err := c.Open(c.Replica(down).Options)
		require.NoError(t, err)
		require.ErrorIs(t, n.Ready(ctx), quorumlock.ErrRemoved)
		simtest.GoesOn(t, c.ByID())

		// An initial member's directory that is made anew is no way back either.
		require.NoError(t, n.Close())
		require.NoError(t, os.RemoveAll(c.Replica(down).Options.Dir))
		testenv.Eventually(t, "all know that it was removed", func() bool { // others take it for a wiped one
			return !slices.ContainsFunc(c.IDs(), func(id uint64) bool { return !c.Replica(id).PeerStore().Removed(down) })
		})
		require.ErrorIs(t, c.StartError(ctx, c.Replica(down).Options), quorumlock.ErrRemoved)
	})
}

// A dead replica is replaced in one call, which says how far it is.
func TestMembersReplace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		zones := map[uint64]string{1: "a", 2: "a", 3: "b", 4: "b", 5: "c"}
		c := testcluster.New(t, testcluster.Members(5), simtest.Lasting, func(o *quorumlock.Options) { o.Zone, o.Groups = zones[o.ReplicaID], 3 }).Up()
		ctx := testenv.Within(t, testenv.Patience)
		addr := c.Schedule().Address
		others := c.FollowerIDs()
		dead, asked := others[0], others[1]
		for id, zone := range zones {
			c.Replica(asked).AwaitMember(id, "zones are shown", func(m *raft.Member) bool { return m.Zone == zone })
		}
		testenv.Eventually(t, "no warning: 2-2-1 is right", func() bool { return len(c.Replica(asked).Status().Warnings) == 0 })
		require.ErrorIs(t, c.Replica(asked).Replace(ctx, quorumlock.Replacement{Dead: dead, ID: 6, Address: addr}), quorumlock.ErrReplicaAlive)
		require.Len(t, c.Replica(asked).Status().Voters, 5)
		c.StopReplicas(dead)
		c.Replica(asked).AwaitDead(dead)
		require.ErrorIs(t, c.Replica(asked).Replace(ctx, quorumlock.Replacement{Dead: dead, ID: asked, Address: addr}), quorumlock.ErrMember, "it is elsewhere, as it says")
		require.ErrorIs(t, c.Replica(asked).Replace(ctx, quorumlock.Replacement{Dead: dead, ID: asked, Address: c.Replica(asked).Address}), quorumlock.ErrMember, "it votes")
		require.Len(t, c.Replica(asked).Status().Voters, 5, "nothing was changed")
		short, stop := context.WithCancel(ctx)
		defer stop()
		var steps []string
		note := func(step quorumlock.Step) {
			steps = append(steps, string(step))
			if step == quorumlock.StepAdded {
				stop()
			}
		}
		err := c.Replica(asked).Replace(short, quorumlock.Replacement{Dead: dead, ID: 6, Address: addr, OnStep: note})
		require.ErrorIs(t, err, context.Canceled, "the new one does not run")
		require.ErrorIs(t, err, quorumlock.ErrUnfinished)
		require.ErrorContains(t, err, "replica 6 to be started")
		require.Equal(t, []string{"removed", "added"}, steps)
		c.Replica(asked).AwaitMember(6, "no majority waits for a disk that is empty", func(m *raft.Member) bool { return !m.Voting })
		require.Len(t, c.Replica(asked).Status().Voters, 4)
		o := c.Replica(6).Options
		if o.Zone = "a"; zones[dead] == "a" {
			o.Zone = "b"
		}
		c.Replica(6).Options = o
		steps = nil
		replaced := make(chan error, 1)
		replace := func(asked uint64, r quorumlock.Replacement) {
			err := c.Replica(asked).Replace(ctx, r)
			if err != nil {
				t.Errorf("replace %d by %d: %v", r.Dead, r.ID, err) // while the new one is waited for
			}
			replaced <- err
		}
		go replace(c.IDs()[0], quorumlock.Replacement{Dead: dead, ID: 6, Address: addr, OnStep: note})
		c.StartReplicas(6)
		require.NoError(t, <-replaced)
		require.Equal(t, []string{"removed", "added"}, steps[:2])
		require.Equal(t, "has vote", steps[len(steps)-1])
		c.Replica(6).AwaitMember(6, "it knows of its vote", func(m *raft.Member) bool { return m.Voting })
		require.Contains(t, c.Replica(6).Status().Voters, uint64(6))
		simtest.GoesOn(t, c.ByID())
		testenv.Eventually(t, "a warning of the zone that has three votes now", func() bool {
			all := c.Replica(asked).Status().Warnings
			return len(all) == 1 && strings.Contains(all[0], fmt.Sprintf("zone %q has 3 of 5 votes", o.Zone))
		})

		// A disk that is wiped makes a dead replica of it, which runs and says what to do.
		c.StopReplicas(6)
		o.Dir = c.NewDir()
		wiped, err := c.Open(o)
		require.NoError(t, err, "it knows nobody who could tell it")
		err = wiped.Ready(ctx)
		require.ErrorIs(t, err, quorumlock.ErrWiped)
		require.ErrorContains(t, err, "quorumlock members replace -reason lost-disk 6 7 "+o.Address)
		c.Replica(asked).AwaitDead(6)
		addr = c.Schedule().Address
		go replace(asked, quorumlock.Replacement{Dead: 6, ID: 7, Address: addr})
		c.StartReplicas(7)
		require.NoError(t, <-replaced)
		simtest.GoesOn(t, c.ByID())
	})
}

// A removal that was interrupted between two groups leaves the replica at work in those
// that it is in, and is completed by the same call. So is that of one whose addition was
// interrupted.
func TestMembersInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk, func(o *quorumlock.Options) { o.Groups = 2 }).Up()
		ctx := testenv.Within(t, testenv.Patience)
		testenv.Eventually(t, "5 is out of the first group", func() bool {
			m, err := simtest.Membership(ctx, c.Replica(1).Node, 0)
			require.NoError(t, err)
			if !m.Removed[5] {
				_ = probe.Engine(c.Replica(1).Node, 0).Change(ctx, m.ConfigChangeID, raft.Change{Kind: raft.RemoveMember, Replica: 5})
			}
			return m.Removed[5]
		})
		c.Settle()
		require.False(t, c.Replica(1).PeerStore().Removed(5), "its peers may not refuse it yet")
		s, err := simtest.Membership(ctx, c.Replica(5).Node, 1)
		require.NoError(t, err)
		require.True(t, s.Member(5).Voting)
		require.NoError(t, probe.Err(c.Replica(5).Node))
		c.Replica(1).Remove(ctx, 5)
		c.Replica(5).AwaitFailure()
		require.ErrorIs(t, probe.Err(c.Replica(5).Node), quorumlock.ErrRemoved)
		c.StopReplicas(5)

		testenv.Eventually(t, "6 is in the first group", func() bool {
			m, err := simtest.Membership(ctx, c.Replica(1).Node, 0)
			require.NoError(t, err)
			if m.Member(6) == nil {
				_ = probe.Engine(c.Replica(1).Node, 0).Change(ctx, m.ConfigChangeID, raft.Change{Kind: raft.AddMember, Replica: 6})
			}
			return m.Member(6) != nil
		})
		c.Replica(1).Remove(ctx, 6) // it was to be a member
		testenv.Eventually(t, "it is out of all groups", func() bool { return c.Replica(1).PeerStore().Removed(6) })
		simtest.GoesOn(t, c.ByID())
	})
}

// One by one all initial members are replaced while a lock is fought over; then those who came
// later are all restarted, with nothing to know each other by but what they were told.
func TestMembersAllReplaced(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk, func(o *quorumlock.Options) { o.Groups = 2 }).Up()
		ctx := testenv.Within(t, 2*testenv.Patience)
		var fights errgroup.Group
		var guard fencing.MemGuard
		var grants atomic.Int64
		leave := make(map[uint64]func())
		fight := func(id uint64) {
			n := c.Replica(id)
			n.Host.SetRoundTrip(10 * time.Millisecond) // so that grants are in flight during each change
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
			addr := c.Schedule().Address
			require.NoError(t, c.Replica(old).Admin().AddReplica(ctx, id, addr))
			c.StartReplicas(id)
			fight(id)
			leave[old]()
			testenv.Eventually(t, "it holds nothing", func() bool { return probe.Look(c.Replica(old).Node).Idle }) // or that would be free only within its TTL
			c.Replica(id).Remove(ctx, old)
			c.Replica(old).AwaitFailure()
			require.ErrorIs(t, probe.Err(c.Replica(old).Node), quorumlock.ErrRemoved)
			c.StopReplicas(old)
			c.Replica(id).AwaitMember(id, "it takes the vote", func(m *raft.Member) bool { return m.Voting })
		}
		before := grants.Load()
		testenv.Eventually(t, "grants", func() bool { return grants.Load() > before })
		for _, id := range c.IDs() {
			leave[id]()
		}
		require.NoError(t, fights.Wait())
		c.StopReplicas(c.IDs()...)

		for id := uint64(6); id <= 10; id++ {
			c.Replica(id).Options.Join = false
		}
		c.StartReplicas(6, 7, 8, 9, 10)
		require.Len(t, c.Replica(6).Status().Voters, 5)
		simtest.GoesOn(t, c.ByID())
		simtest.Settled(t, c.ByID())
	})
}

// When no initial member is left, those who are started with the Members of then and empty
// directories find a member of today at an initial member's address, and do not bootstrap the cluster a
// second time. An initial member that is started again may have Join in place of Members.
func TestMembersOutOfDate(t *testing.T) {
	testenv.SkipSlow(t)
	withAndWithoutTLS(t, testMembersOutOfDate)
}

// withAndWithoutTLS runs a test in two bubbles. In the second, named gives each replica a certificate for its ID.
func withAndWithoutTLS(t *testing.T, test func(t *testing.T, named func(*quorumlock.Options))) {
	t.Run("plain", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, func(*quorumlock.Options) {}) })
	})
	t.Run("TLS", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { test(t, testcluster.TLSByID(t, testcluster.NewCA(t, "ca"))) })
	})
}

func testMembersOutOfDate(t *testing.T, named func(*quorumlock.Options)) {
	c := testcluster.New(t, testcluster.Members(3), simtest.Brisk, named).Up()
	ctx := testenv.Within(t, 2*testenv.Patience)
	c.StopReplicas(2)
	initialMembers := []quorumlock.Options{c.Replica(1).Options, c.Replica(2).Options} // a majority of the three
	c.Replica(2).Options.Members, c.Replica(2).Options.Join = nil, true
	c.StartReplicas(2)
	simtest.GoesOn(t, c.ByID())

	for i, by := range []uint64{2, 3, 4} {
		old, id := uint64(i+1), uint64(i+4)
		joiner := c.Schedule()
		if old == 3 {
			joiner.MoveTo(c.Replica(old).Address) // it takes the place of an initial member
		}
		c.Replica(by).Remove(ctx, old)
		c.Replica(old).AwaitFailure()
		c.StopReplicas(old)
		require.NoError(t, c.Replica(by).Admin().AddReplica(ctx, id, joiner.Address))
		c.StartReplicas(id)
		c.Replica(id).AwaitMember(id, "it takes the vote", func(m *raft.Member) bool { return m.Voting })
	}
	simtest.GoesOn(t, c.ByID())

	for _, away := range []bool{false, true} { // the member at the old address, while they start
		if away {
			c.StopReplicas(6)
		}
		var opened []*quorumlock.Node
		for _, o := range initialMembers {
			o.Dir = c.NewDir()
			n, err := c.Open(o)
			if err != nil {
				require.ErrorIs(t, err, quorumlock.ErrMembers)
				continue
			}
			opened = append(opened, n)
		}
		if away {
			require.Len(t, opened, 2)
			c.StartReplicas(6)
		}
		for _, n := range opened {
			require.ErrorIs(t, n.Ready(ctx), quorumlock.ErrMembers, "it bootstraps a second cluster")
			require.NoError(t, n.Close())
		}
	}
	simtest.GoesOn(t, c.ByID())
}

// An initial member that starts for the first time when another one was replaced at its address is
// a member all the same, as those who know of that tell it. One that is told of nobody's
// removal and finds two initial members in each other's place says so.
func TestMembersLateInitialMember(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(4), simtest.Lasting)
		addrs := testcluster.Addresses(c.Nodes...)
		c.StartReplicas(1, 2, 3)
		ctx := testenv.Within(t, 2*testenv.Patience)

		late := c.Replica(4).Options
		late.Members = map[uint64]string{1: addrs[1], 2: addrs[0], 3: c.NewAddress(), 4: addrs[3]}
		err := c.StartError(ctx, late)
		require.ErrorIs(t, err, quorumlock.ErrMembers)
		require.ErrorContains(t, err, fmt.Sprintf("Members {1: %q, 2: %q", addrs[1], addrs[0]))

		c.Replica(1).Remove(ctx, 2)
		c.StopReplicas(2)
		c.Schedule().MoveTo(addrs[1])
		require.NoError(t, c.Replica(1).Admin().AddReplica(ctx, 5, addrs[1]))
		c.StartReplicas(5)
		for _, n := range c.Running() { // a replica reads removals some time after it has applied them
			testenv.Eventually(t, "it can tell of the removal", func() bool { return n.PeerStore().Removed(2) })
		}
		c.Replica(4).Start()
		require.NoError(t, c.Replica(4).Ready(ctx))
		simtest.GoesOn(t, c.ByID())
	})
}
