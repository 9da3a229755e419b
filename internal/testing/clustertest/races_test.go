package clustertest

import (
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

// The same, fewer, on the real engine.
func TestRacesReal(t *testing.T) {
	c := testcluster.Open(t, simtest.Brisk)
	simtest.RaceCalls(t, c.Nodes, 4_000, 30*time.Millisecond)
	simtest.Settled(t, c.Nodes)
}
