package discovery

import (
	"testing"
	"testing/synctest"
	"time"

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
	runInBubble(t, "redials reach the voters that do not lead", func(t *testing.T, f *fixture) {
		in, leader := f.open(1), leaderReport(clusterOf(1, 1, 2, 3, 4), 2)
		in.follow(leader)
		for n := 2; n <= 4; n++ {
			f.open(n)
		}
		d := newLinkDialer(in.Instance)
		for range 3 {
			time.Sleep(time.Minute)
			in.ask(2)
			s, err := d.dial(t.Context())
			require.NoError(t, err)
			s.Close()
		}
		require.Len(t, d.lastDial, 3)
	})
}
