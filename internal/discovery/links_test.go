package discovery

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestLinkDialer(t *testing.T) {
	runInBubble(t, "a redial finds the successor of an only voter", func(t *testing.T, f *fixture) {
		in, before := f.open(1), clusterOf(1, 1, 2, 3)
		before.Members[1].Voting = false
		in.follow(leaderReport(before, 2))
		f.open(3).follow(leaderReport(clusterOf(1, 2, 3, 4), 4))
		dial := in.Route().Dial
		for range 2 {
			_, err := dial(t.Context())
			require.Error(t, err)
		}
		synctest.Wait()
		require.EqualValues(t, 2, in.report().Cluster.Version)
	})
}
