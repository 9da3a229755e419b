package election_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

func TestStatsShowLeadershipAndFailures(t *testing.T) {
	playing(t, func(t *testing.T, x *simtest.Sim, _ *stage) {
		node, results := x.Node(1), []error{errors.New("down"), nil, quorumlock.ErrLost, election.ErrStop}
		var seen []quorumlock.ElectionStats
		require.NoError(t, election.Run(t.Context(), node, "exporter", func(ctx context.Context, term *election.Term) error {
			result := results[len(seen)]
			if errors.Is(result, election.ErrStop) {
				require.NoError(t, term.Resign(ctx))
				synctest.Wait()
			}
			seen = append(seen, node.Stats().Elections["exporter"])
			return result
		}))
		require.Equal(t, []quorumlock.ElectionStats{{Leading: true}, {Leading: true, Failures: 1}, {Leading: true, Failures: 1}, {Failures: 2}}, seen)
		require.Empty(t, node.Stats().Elections)
	})
}
