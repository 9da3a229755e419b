package members_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// What cannot be is refused, says why, and changes nothing.
//
// In hazelcast/hazelcast-kubernetes#262 and hazelcast/hazelcast#24912, operators had to change the members themselves
// after pods restarted. Such a change can go wrong.
func TestMembersChangeRefused(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		n := nodes[1]
		var moves uint64 // that were made
		made := func(err error) {
			t.Helper()
			require.NoError(t, err)
			moves = s.MovesMade()
		}
		refused := func(why error, err error) {
			t.Helper()
			require.ErrorIs(t, err, why)
			require.Equal(t, moves, s.MovesMade())
		}
		refused(quorumlock.ErrMember, n.Admin().AddReplica(ctx, 0, "sim:9"))
		refused(quorumlock.ErrMember, n.Admin().AddReplica(ctx, 9, ""))
		refused(quorumlock.ErrMember, n.Admin().AddReplica(ctx, 9, "no port"))
		refused(quorumlock.ErrMember, n.Admin().AddReplica(ctx, 9, "sim:2"))
		refused(quorumlock.ErrNotMember, n.Admin().RemoveReplica(ctx, 9))
		refused(quorumlock.ErrNotMember, n.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 9, ID: 10, Address: "sim:10"}))
		alive := n.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 2, ID: 10, Address: "sim:10"})
		refused(quorumlock.ErrReplicaAlive, alive)
		require.ErrorContains(t, alive, "2 was in contact within the last 2s")
		refused(quorumlock.ErrUsedReplica, n.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 2, ID: 2, Address: "sim:10"}))
		refused(quorumlock.ErrMember, n.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 2, ID: 10, Address: "sim:3"}))
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		for _, err := range []error{n.Admin().AddReplica(gone, 9, "sim:9"), n.Admin().RemoveReplica(gone, 2), n.Admin().ReplaceReplica(gone, quorumlock.Replacement{Dead: 2, ID: 9, Address: "sim:9"})} {
			refused(context.Canceled, err)
		}
		//nolint:staticcheck // SA1012: that is what is tested
		refused(simtest.Invalid("ctx"), n.Admin().RemoveReplica(nil, 2))

		// With two of five cut off, three are left, and all are needed.
		s.Cut(4, 5)
		refused(quorumlock.ErrMajority, n.Admin().RemoveReplica(ctx, 3))
		refused(quorumlock.ErrMajority, n.Admin().RemoveReplica(ctx, 1))
		short, stop := context.WithTimeout(ctx, time.Second)
		defer stop()
		err := nodes[4].Admin().RemoveReplica(short, 1)
		refused(quorumlock.ErrNoQuorum, err)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		// What is wrong with the new one is found before the dead one is gone.
		refused(quorumlock.ErrMember, n.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 4, ID: 3, Address: "sim:3"}))
		refused(quorumlock.ErrMember, n.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 4, ID: 3, Address: "sim:9"}))
		made(n.Admin().RemoveReplica(ctx, 4)) // the dead may go
		made(n.Admin().RemoveReplica(ctx, 4)) // it is gone
		refused(quorumlock.ErrUsedReplica, n.Admin().AddReplica(ctx, 4, "sim:9"))
		refused(quorumlock.ErrMember, n.Admin().AddReplica(ctx, 4, "sim:9"))
		refused(quorumlock.ErrUsedReplica, n.Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 5, ID: 4, Address: "sim:9"}))

		for _, id := range []uint64{5, 3, 2} {
			made(n.Admin().RemoveReplica(ctx, id))
		}
		err = n.Admin().RemoveReplica(ctx, 1)
		refused(quorumlock.ErrLastVoter, err)
		require.ErrorContains(t, err, "1; no other member of [1] is a voter")
		require.ErrorIs(t, nodes[2].Status().Err, quorumlock.ErrRemoved)
	})
}

// A replica that joins has no vote while five have one, takes one that comes free, and
// takes none if its options say so.
func TestMembersTakeVotes(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		for id := uint64(6); id <= 7; id++ {
			require.NoError(t, nodes[1].Admin().AddReplica(ctx, id, fmt.Sprint("sim:", id)))
		}
		nodes[6] = s.Joins(t, 6, func(o *quorumlock.Options) { o.NonVoting = true })
		nodes[7] = s.Joins(t, 7, func(*quorumlock.Options) {})
		require.NoError(t, nodes[7].Ready(ctx))
		require.NoError(t, nodes[6].Ready(ctx))
		simtest.Elapse(3 * members.MemberPollInterval)
		require.Len(t, nodes[1].Status().Voters, 5)
		require.NoError(t, nodes[1].Admin().RemoveReplica(ctx, 2))
		simtest.Elapse(time.Second)
		require.Contains(t, nodes[1].Status().Voters, uint64(7))
		require.NoError(t, nodes[1].Admin().RemoveReplica(ctx, 3))
		simtest.Elapse(3 * members.MemberPollInterval)
		require.Len(t, nodes[1].Status().Voters, 4)
		require.NotContains(t, nodes[1].Status().Voters, uint64(6))
	})
}

// Whatever is asked at the same time, and whatever the log loses or does later, never
// more than five have a vote, never none, and whoever answers at the end agrees.
func TestMembersChangedAtOnce(t *testing.T) {
	for _, seed := range simlog.Seeds(t, testenv.Sized(t, 20, 3)) {
		synctest.Test(t, func(t *testing.T) {
			s := simtest.NewLog(seed, 5)
			nodes := s.OpenAll(t)
			defer func() {
				if t.Failed() {
					t.Logf("%s=%d", testenv.SeedVar, seed)
				}
				for _, n := range nodes {
					require.NoError(t, n.Close())
				}
			}()
			var most, least = 5, 5
			s.Altered = func(raft.Change) {
				most, least = max(most, len(s.Voters())), min(least, len(s.Voters()))
			}
			s.Alter(func() { s.Faults = simlog.Faults{Drop: 0.2, Late: 0.2, Duplicate: 0.1, Delay: 20 * time.Millisecond} })
			for id := uint64(6); id <= 11; id++ {
				nodes[id] = s.Joins(t, id, func(*quorumlock.Options) {})
			}
			var asking sync.WaitGroup
			for i := range uint64(3) {
				rng := rand.New(rand.NewPCG(seed, i))
				asking.Go(func() {
					for range 4 {
						ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
						n := nodes[1+rng.Uint64N(5)]
						switch id := 6 + rng.Uint64N(6); rng.IntN(3) {
						case 0:
							_ = n.Admin().RemoveReplica(ctx, 1+rng.Uint64N(11))
						default:
							_ = n.Admin().AddReplica(ctx, id, fmt.Sprint("sim:", id))
						}
						cancel()
					}
				})
			}
			asking.Wait()
			s.Alter(func() { s.Faults = simlog.Faults{} })
			simtest.Elapse(3 * members.MemberPollInterval)
			s.Mu.Lock()
			gone, votes, voters := maps.Clone(s.Gone), maps.Clone(s.Votes), s.Voters()
			s.Mu.Unlock()
			require.LessOrEqual(t, most, quorumlock.MaxVoters)
			require.Positive(t, least)
			for id, n := range nodes {
				if gone[id] {
					require.ErrorIs(t, n.Status().Err, quorumlock.ErrRemoved)
				} else if _, member := votes[id]; member {
					m, err := simtest.Membership(simtest.Soon(t), n, 0)
					require.NoError(t, err)
					require.Equal(t, voters, m.Voters())
					require.Len(t, m.Voters(), min(len(m.Members), quorumlock.MaxVoters), "all that may vote do")
				}
			}
		})
	}
}

// The log says so when a change of the members puts the majority in one zone, once, and
// Status for as long as it lasts.
func TestZoneWarning(t *testing.T) {
	var out testenv.Lines
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		o.Zone = string(" aabbc"[o.ReplicaID])
		if o.ReplicaID == 1 {
			o.Logger = out.Logger()
		}
	}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		simtest.Elapse(3 * members.MemberPollInterval)
		require.Empty(t, nodes[1].Status().Warnings)
		require.False(t, out.Has("msg=zones"))
		require.NoError(t, nodes[2].Admin().RemoveReplica(simtest.Soon(t), 5))
		simtest.Elapse(3 * members.MemberPollInterval)
		require.Len(t, nodes[1].Status().Warnings, 1)
		require.True(t, out.Has("msg=zones", "has 2 of 4 votes"))
		require.NoError(t, nodes[2].Admin().RemoveReplica(simtest.Soon(t), 4))
		require.NoError(t, nodes[1].Admin().RemoveReplica(simtest.Soon(t), 2))
		simtest.Elapse(3 * members.MemberPollInterval)
		require.Empty(t, nodes[1].Status().Warnings)
	})
}

// outOfTheFirst has replicas removed from the first group only, as calls do that are cut
// short.
func outOfTheFirst(t *testing.T, n *quorumlock.Node, ids ...uint64) {
	for _, id := range ids {
		m, err := simtest.Membership(simtest.Soon(t), n, 0)
		require.NoError(t, err)
		require.NoError(t, probe.Engine(n, 0).Change(simtest.Soon(t), m.ConfigChangeID, raft.Change{Kind: raft.RemoveMember, Replica: id}))
	}
}

// allMoves is how many changes of the members were made in each group.
func allMoves(s *simtest.Sim, groups int) (all []uint64) {
	for _, own := range s.All(groups) {
		all = append(all, own.MovesMade())
	}
	return all
}

// Calls that were cut short have left the groups with other members: in the first one
// 3 can be spared, and the address of 5 is free; in the others neither is so. What is refused
// there is not begun in the first.
func TestMembersRefusedByALaterGroup(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		ctx := simtest.Soon(t)
		outOfTheFirst(t, nodes[1], 4, 5)
		s.Cut(4, 5)
		require.Equal(t, []uint64{2, 0, 0}, allMoves(s, 3))
		require.ErrorIs(t, nodes[1].Admin().RemoveReplica(ctx, 3), quorumlock.ErrMajority)
		require.ErrorIs(t, nodes[3].Admin().RemoveReplica(ctx, 3), quorumlock.ErrMajority, "by itself")
		require.ErrorIs(t, nodes[1].Admin().AddReplica(ctx, 6, "sim:5"), quorumlock.ErrMember)
		require.ErrorIs(t, nodes[1].Admin().ReplaceReplica(ctx, quorumlock.Replacement{Dead: 4, ID: 6, Address: "sim:5"}), quorumlock.ErrMember)
		require.Equal(t, []uint64{2, 0, 0}, allMoves(s, 3), "nothing was changed")

		for i, id := range []uint64{4, 5, 3} { // the dead first
			require.NoError(t, nodes[1].Admin().RemoveReplica(ctx, id))
			require.Equal(t, []uint64{max(2, uint64(i+1)), uint64(i + 1), uint64(i + 1)}, allMoves(s, 3))
		}
	})
}

// The look at all groups is no promise: what is lost behind it is seen at the turn of each
// group, and the same call goes on once it can.
func TestMembersLostBetweenGroups(t *testing.T) {
	simtest.RunInGroups(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		outOfTheFirst(t, nodes[1], 4, 5)
		s.Alter(func() {
			s.Altered = func(raft.Change) { s.Replicas[4].Cut, s.Replicas[5].Cut = true, true }
		})
		require.ErrorIs(t, nodes[1].Admin().RemoveReplica(simtest.Soon(t), 3), quorumlock.ErrMajority)
		require.Equal(t, []uint64{3, 0, 0}, allMoves(s, 3))
		s.Alter(func() { s.Altered = nil })
		s.Heal()
		require.NoError(t, nodes[1].Admin().RemoveReplica(simtest.Soon(t), 3))
		require.Equal(t, []uint64{3, 1, 1}, allMoves(s, 3))
		require.ErrorIs(t, nodes[3].Status().Err, quorumlock.ErrRemoved)
	})
}
