package election_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// runOn is like stage.run for any node, and then lets a second pass, so that the next process is younger.
func (s *stage) runOn(node *quorumlock.Node, id uint64, opts ...election.Option) *player {
	ctx, cancel := context.WithCancel(s.t.Context())
	p := &player{cancel: cancel, done: make(chan error, 1)}
	go func() {
		p.done <- election.Run(ctx, node, "lead", func(ctx context.Context, term *election.Term) error {
			defer s.end(s.begin(id, ctx, term))
			return until(ctx, term)
		}, opts...)
	}()
	simtest.Elapse(time.Second)
	return p
}

// runFive starts a player with PreferNewest on each replica. Replica 1 leads, and replica 5 is the newest.
func (s *stage) runFive(x *simtest.Sim) map[uint64]*player {
	players := make(map[uint64]*player)
	for id := uint64(1); id <= 5; id++ {
		players[id] = s.runOn(x.Node(id), id, election.PreferNewest())
	}
	return players
}

// leadersSince returns who led the terms from the nth on.
func (s *stage) leadersSince(n int) (ids []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.terms[n:] {
		ids = append(ids, p.replica)
	}
	return ids
}

func stopAll(t *testing.T, players map[uint64]*player) {
	for _, p := range players {
		require.ErrorIs(t, p.stop(t), context.Canceled)
	}
}

// startOrders returns orders in which five processes start: each process first, and so the leader, with the others
// ascending and descending.
func startOrders(t *testing.T) (orders [][]uint64) {
	for first := uint64(1); first <= 5; first++ {
		rest := slices.DeleteFunc([]uint64{1, 2, 3, 4, 5}, func(id uint64) bool { return id == first })
		orders = append(orders, append([]uint64{first}, rest...))
		slices.Reverse(rest)
		orders = append(orders, append([]uint64{first}, rest...))
	}
	return orders[:testenv.Sized(t, len(orders), 2)]
}

// A StatefulSet restarts its pods from last to first, one at a time and under the same replica IDs.
func TestPreferNewestInAStatefulSet(t *testing.T) {
	for _, order := range startOrders(t) {
		t.Run(fmt.Sprint(order), func(t *testing.T) {
			playing(t, func(t *testing.T, x *simtest.Sim, s *stage) {
				players := make(map[uint64]*player)
				defer stopAll(t, players)
				for _, id := range order {
					players[id] = s.runOn(x.Node(id), id, election.PreferNewest())
				}
				for update := range 6 {
					before := len(s.leadersSince(0))
					for id := uint64(5); id >= 1; id-- {
						require.ErrorIs(t, players[id].stop(t), context.Canceled)
						x.Restart(id)
						require.NoError(t, x.Node(id).Ready(simtest.Soon(t)))
						players[id] = s.runOn(x.Node(id), id, election.PreferNewest())
					}
					moves := s.leadersSince(before)
					require.Contains(t, []int{1, 2}, len(moves), "update %d moved it to %v", update, moves)
					require.NoError(t, s.last().ctx.Err())
				}
			})
		})
	}
}

// A Deployment starts a new pod before it stops an old one, so the first handover already finds a new pod.
func TestPreferNewestWithSurge(t *testing.T) {
	for _, order := range startOrders(t) {
		t.Run(fmt.Sprint(order), func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, _ *simtest.Links, client func() *quorumlock.Node) {
				s, players := &stage{t: t}, make(map[uint64]*player)
				for _, id := range order {
					players[id] = s.runOn(client(), id, election.PreferNewest())
				}
				for old := uint64(1); old <= 5; old++ {
					players[old+5] = s.runOn(client(), old+5, election.PreferNewest())
					require.ErrorIs(t, players[old].stop(t), context.Canceled)
					simtest.Elapse(time.Second)
				}
				leaders := s.leadersSince(0)
				stopAll(t, players)
				require.Equal(t, []uint64{order[0], order[0] + 5}, leaders)
				s.check()
			})
		})
	}
}

// A resignation still serves the longest waiter. It puts an old process at the end of the queue, but does not make it
// the newest.
func TestPreferNewestGoesByTheAgeOfTheSession(t *testing.T) {
	playing(t, func(t *testing.T, x *simtest.Sim, s *stage) {
		players := s.runFive(x)
		defer stopAll(t, players)
		require.NoError(t, s.last().term.Resign(t.Context()))
		simtest.Elapse(time.Second)
		stopped := time.Now()
		require.ErrorIs(t, players[2].stop(t), context.Canceled)
		synctest.Wait()
		require.Equal(t, []uint64{1, 2, 5}, s.leadersSince(0))
		require.Less(t, time.Since(stopped), 100*time.Millisecond)
	})
}

// Whenever the newest candidate stops during the handover, a process that stays soon leads.
func TestPreferNewestWhenTheTargetStopsToo(t *testing.T) {
	successors := make(map[uint64]int)
	for after := time.Duration(0); after < 100*time.Millisecond; after += 2 * time.Millisecond {
		playing(t, func(t *testing.T, x *simtest.Sim, s *stage) {
			x.Alter(func() { x.Faults.Delay = 10 * time.Millisecond })
			players := s.runFive(x)
			defer stopAll(t, players)
			players[1].cancel()
			simtest.Elapse(after)
			players[5].cancel()
			simtest.Elapse(500 * time.Millisecond)
			require.NoError(t, s.last().ctx.Err(), "after %v", after)
			require.LessOrEqual(t, len(s.leadersSince(1)), 2, "after %v", after)
			successors[s.last().replica]++
		})
	}
	require.Greater(t, successors[4], successors[2], "the longest waiter leads only if the handover was already under way")
}

func TestPreferNewestYieldsToHandOver(t *testing.T) {
	playing(t, func(t *testing.T, x *simtest.Sim, s *stage) {
		chosen := make(chan struct{})
		players := map[uint64]*player{1: s.run(x, 1, func(ctx context.Context, _ *election.Term) error {
			<-chosen
			return nil
		}, election.PreferNewest())}
		defer stopAll(t, players)
		for id := uint64(2); id <= 4; id++ {
			players[id] = s.runOn(x.Node(id), id)
		}
		candidates, err := election.Candidates(t.Context(), x.Node(1), "lead")
		require.NoError(t, err)
		require.NoError(t, s.last().term.HandOver(t.Context(), candidates[1].Session))
		players[1].cancel()
		close(chosen)
		simtest.Elapse(time.Second)
		require.Equal(t, []uint64{1, 3}, s.leadersSince(0))
	})
}

func TestPreferNewestSkipsItsOwnNode(t *testing.T) {
	playing(t, func(t *testing.T, x *simtest.Sim, s *stage) {
		older := s.runOn(x.Node(2), 2)
		players := map[uint64]*player{1: s.runOn(x.Node(1), 1, election.PreferNewest()), 2: older, 3: s.runOn(x.Node(1), 3)}
		defer stopAll(t, players)
		require.NoError(t, s.last().term.Resign(t.Context()))
		simtest.Elapse(time.Second)
		require.ErrorIs(t, players[1].stop(t), context.Canceled)
		simtest.Elapse(time.Second)
		require.Equal(t, []uint64{2, 1, 2}, s.leadersSince(0))
	})
}

func TestPreferNewestWithoutCandidates(t *testing.T) {
	playing(t, func(t *testing.T, x *simtest.Sim, s *stage) {
		require.ErrorIs(t, s.runOn(x.Node(1), 1, election.PreferNewest()).stop(t), context.Canceled)
		require.Zero(t, leader(t, x, 2))
	})
}

// A leader that is cut off stops within the usual bound, and its release arrives once the network heals.
func TestPreferNewestWithoutAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := simtest.New(t, 1, false, simtest.Lasting)
		defer x.Close()
		s := &stage{t: t}
		players := s.runFive(x)
		defer stopAll(t, players)
		x.Cut(1)
		stopped := time.Now()
		require.ErrorIs(t, players[1].stop(t), context.Canceled)
		require.LessOrEqual(t, time.Since(stopped), 5*time.Second)
		x.Heal()
		simtest.Elapse(5 * time.Second)
		require.Equal(t, []uint64{1, 2}, s.leadersSince(0))
	})
}
