package discovery_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// Six pods are updated without Shutdown, as by the example manifest: a surge of two, and minReadySeconds 15.
func TestUpdateInPairsWithoutShutdown(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(6)).Up()
		time.Sleep(70 * time.Second)
		old := d.Running()
		id := old[0].Status().ClusterID
		var last *testcluster.Node
		for _, batch := range [][]*testcluster.Node{old[:2], old[2:4], old[4:]} {
			for _, last = range d.Add(len(batch)) {
				require.NoError(t, last.Ready(testenv.Within(t, time.Minute)))
			}
			time.Sleep(15 * time.Second)
			d.Kill(batch...)
			time.Sleep(2 * time.Second)
		}
		last.Hold("name")
		require.Equal(t, id, last.Status().ClusterID)
	})
}
