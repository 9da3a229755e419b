package local_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A replica's start waits for such a read too, so this also bounds how late it becomes ready.
func TestReadEndsSoonAfterALongOutage(t *testing.T) {
	const election = quorumlock.DefaultElectionTimeout
	for _, outage := range []time.Duration{9 * election, 17 * election, 20 * election} {
		simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
			s.Lead(1)
			s.Cut(5)
			done := make(chan error, 1)
			go func() {
				_, err := nodes[5].Describe(t.Context(), "job")
				done <- err
			}()
			simtest.Elapse(outage)
			s.Heal()
			healed := time.Now()
			require.NoError(t, <-done)
			require.Less(t, time.Since(healed), election, "after an outage of %v", outage)
		})
	}
}
