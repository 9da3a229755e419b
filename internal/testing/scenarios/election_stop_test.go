package scenarios

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// All replicas stop, and the one that leads an election comes last.
func TestElectionEndsSoonWithoutAQuorum(t *testing.T) {
	simtest.RunWith(t, func(*quorumlock.Options, func() time.Duration) {},
		func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
			ctx, cancel := context.WithCancel(simtest.Soon(t))
			defer cancel()
			var stopped time.Time
			err := election.Run(ctx, nodes[1], "exporter", func(context.Context, *election.Term) error {
				for id := uint64(2); id <= 5; id++ {
					require.NoError(t, nodes[id].Shutdown(ctx))
				}
				stopped = time.Now()
				cancel()
				return nil
			})
			require.ErrorIs(t, err, context.Canceled)
			require.Less(t, time.Since(stopped), 3*quorumlock.DefaultElectionTimeout)
		})
}
