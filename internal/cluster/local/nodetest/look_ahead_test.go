package local_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// The leader looks 20 s ahead, and a replica with a shorter election timeout opens a session of 1 s.
func TestShortLeaseEndsBeforeTheLeadersHorizon(t *testing.T) {
	const election, ttl = 10 * time.Second, time.Second
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		if o.ElectionTimeout, o.SessionTTL = election, 10*election; o.ReplicaID == 5 {
			o.ElectionTimeout, o.SessionTTL = ttl/5, ttl
		}
	}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		s.Alter(func() { s.Lead(1) })
		simtest.Elapse(election / 2)
		_, err := nodes[5].Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Cut(5)
		began := time.Now()
		_, err = nodes[1].Acquire(t.Context(), "job")
		require.NoError(t, err)
		require.LessOrEqual(t, time.Since(began), ttl+election/5)
	})
}
