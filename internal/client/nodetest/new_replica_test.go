package client_test

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Each new pod of a rolling update is such a replica for a moment. The warning would suggest a split cluster.
func TestReplicaThatHasNoLogYetIsNotTakenForAnotherCluster(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		var log testenv.Lines
		way := l.NewRoute(1, 6)
		client, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}, way.Dial)
		require.NoError(t, err)
		defer client.Close()
		h := simtest.Acquired(t, client, "job")

		joined := s.Joins(t, 6, simtest.Unchanged) // it has not been added yet
		l.Mu.Lock()
		l.Nodes[6] = joined
		l.Mu.Unlock()
		way.Cut()
		simtest.Elapse(time.Second)

		require.NoError(t, h.Err())
		require.Equal(t, 2, log.Count("linked to a replica"), &log)
		require.Zero(t, log.Count("another cluster"), &log)
	})
}
