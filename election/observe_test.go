package election_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// observing observes "lead" until the node closes. agrees checks that the last leader yielded is that of LeaderOf, and returns it.
func observing(t *testing.T, n *quorumlock.Node) (agrees func() election.Leader) {
	yielded := make(chan election.Leader, 100)
	go func() {
		for l, err := range election.Observe(context.Background(), n, "lead") {
			if err == nil {
				yielded <- l
			}
		}
	}()
	synctest.Wait()
	var last election.Leader
	return func() election.Leader {
		t.Helper()
		want, err := election.LeaderOf(simtest.Soon(t), n, "lead")
		if !errors.Is(err, election.ErrNoLeader) {
			require.NoError(t, err)
		}
		for synctest.Wait(); len(yielded) > 0; {
			next := <-yielded
			require.True(t, last.None() || next.None() || last.Token == next.Token, "no zero Leader between %v and %v", last, next)
			last = next
		}
		require.Equal(t, want, last)
		return last
	}
}

func TestObserveFollowsAResumedLeader(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		connect := func() *quorumlock.Node {
			route := link.Route{Dial: l.Dial, Identity: &link.Identity{Secret: slices.Repeat([]byte{1}, 32)}}
			n, err := simtest.ConnectClient(simtest.Soon(t), quorumlock.Options{}, route)
			require.NoError(t, err)
			return n
		}
		early, former := observing(t, l.Node(1)), connect()
		defer former.Close()
		term, err := election.Campaign(simtest.Soon(t), former, "lead", election.Value("a"))
		require.NoError(t, err)
		late := observing(t, l.Node(2)) // it learns of the leader from the snapshot
		go func() {                     // the leader's work has ended
			<-term.Done()
			_ = term.Resign(t.Context())
		}()
		require.NoError(t, former.Detach(simtest.Soon(t)))
		next := connect()
		defer next.Close()
		require.Greater(t, early().Token, term.Token())
		late()
		require.NoError(t, next.Resumed()[0].SetValue(simtest.Soon(t), "b"))
		require.Equal(t, "b", early().Value)
		require.NoError(t, next.Resumed()[0].Release(simtest.Soon(t)))
		require.True(t, early().None())
		late()
	})
}

// A lingering lock that was acquired again from memory ends under a larger token than that of its grant.
func TestObserveFollowsALingeringLock(t *testing.T) {
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		agrees := observing(t, nodes[2])
		for range 3 {
			require.NoError(t, simtest.Acquired(t, nodes[1], "lead", quorumlock.Linger(time.Second)).Release(simtest.Soon(t)))
		}
		require.False(t, agrees().None())
		simtest.Elapse(5 * time.Second)
		require.True(t, agrees().None())
	})
}
