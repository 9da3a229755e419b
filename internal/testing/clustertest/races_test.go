package clustertest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

// Calls that race with their cancellation leave nothing behind on the real engine.
func TestRacesReal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
		c.Each(func(n *testcluster.Node) { n.Host.SetRoundTrip(4 * time.Millisecond) }) // so that calls are canceled while their entries are in flight
		simtest.RaceCalls(t, c.ByID(), 4_000, 30*time.Millisecond)
		simtest.Settled(t, c.ByID())
	})
}
