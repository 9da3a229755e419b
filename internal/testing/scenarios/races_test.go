package scenarios

import (
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Races of acquire, cancel and release over the simulated log leave nothing: no
// holder, no waiter, no claim, no goroutine, no memory.
func TestRacesSim(t *testing.T) {
	races := testenv.Sized(t, 100_000, 3_000)
	before := runtime.NumGoroutine()
	s := simtest.NewLog(1, 5)
	nodes := make(map[uint64]*quorumlock.Node)
	for _, id := range s.IDs() {
		o := s.Options(id)
		simtest.Lasting(&o) // this test runs in real time
		nodes[id] = s.Open(t, o)
	}
	for _, n := range nodes {
		require.NoError(t, n.Ready(simtest.Soon(t)))
	}
	simtest.RaceCalls(t, nodes, races/10, 4*time.Millisecond)
	simtest.Settled(t, nodes)
	s.Forget()
	heap := uint64(testenv.HeapInUse()) - s.LogSize()
	simtest.RaceCalls(t, nodes, races-races/10, 4*time.Millisecond)
	simtest.Settled(t, nodes)
	s.Forget()
	grown := int64(uint64(testenv.HeapInUse())-s.LogSize()) - int64(heap)
	t.Logf("heap grew by %d KiB", grown>>10)
	require.Less(t, grown, int64(1<<20))
	for _, n := range nodes {
		require.NoError(t, n.Close())
	}
	testenv.Eventually(t, "no goroutine left", func() bool { return runtime.NumGoroutine() <= before })
}
