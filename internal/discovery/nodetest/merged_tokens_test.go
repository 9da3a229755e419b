package discovery_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

// startApart starts two clusters of one. Their first tokens differ by the microseconds in gap.
func startApart(t *testing.T, gap time.Duration) (earlier, later *testcluster.Node) {
	d := testcluster.New(t, testcluster.Discover(0))
	d.List.AnswerWith(func(in *testcluster.Node) ([]string, error) { return testcluster.Addresses(in), nil })
	earlier = d.Schedule()
	later = d.Schedule()
	opened := make(chan error, 1)
	time.AfterFunc(gap, func() { opened <- later.Open() })
	earlier.Start()
	require.NoError(t, <-opened)
	return earlier, later
}

// mergeClusters corrects the list. By the counters alone, the later cluster would win.
func mergeClusters(t *testing.T, earlier, later *testcluster.Node) {
	time.Sleep(2 * time.Second) // both leaders report their counters
	require.Greater(t, later.Status().Groups[0].Token, earlier.Status().Groups[0].Token)
	later.Cluster.List.AnswerWith(nil)
	later.Cluster.AwaitHealthy(time.Minute)
}

func takeToken(in *testcluster.Node, name string, options ...quorumlock.AcquireOption) fencing.Token {
	hold := in.Hold(name, options...)
	require.NoError(in.Cluster.T, hold.Release(in.Cluster.T.Context()))
	return hold.Token()
}

// A slot reserves its tokens at its first use, and the clusters use two slots in opposite order.
func TestFastTokensGrowAcrossAMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		earlier, later := startApart(t, 10*time.Millisecond)
		takeToken(earlier, "fast/other")
		last := takeToken(earlier, "fast/name")
		require.Less(t, takeToken(later, "fast/name"), last)
		takeToken(later, "fast/other")

		mergeClusters(t, earlier, later)
		require.Greater(t, takeToken(later, "fast/name"), last)
	})
}

// The reuse of a lingering hold does not move the counter.
func TestLingeringTokensGrowAcrossAMerge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		earlier, later := startApart(t, 2*time.Millisecond)
		var last fencing.Token
		for range 3000 {
			last = takeToken(earlier, "name", quorumlock.Linger(time.Minute))
		}
		require.Less(t, takeToken(later, "name"), last)

		mergeClusters(t, earlier, later)
		require.Greater(t, takeToken(later, "name"), last)
	})
}
