package discovery_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The only voter shuts down just after its successor has started, and before its own list names that one.
func TestClusterOutlivesALastVoterWhoseListIsBehind(t *testing.T) {
	const cacheAge = 2 * time.Second
	synctest.Test(t, func(t *testing.T) {
		d := testcluster.New(t, testcluster.Discover(1)).Up()
		old, asked := d.Running()[0], make(chan struct{}, 1)
		id := old.Status().ClusterID
		d.List.AnswerWith(func(asker *testcluster.Node) ([]string, error) {
			if asker != old {
				return d.List.At(time.Now()), nil
			}
			defer proc.Signal(asked)
			return d.List.At(time.Now().Add(-cacheAge)), nil
		})
		<-asked
		next := d.Add(1)[0]
		time.Sleep(300 * time.Millisecond) // next reports within 260 ms, and old asks again after 500 ms

		require.Less(t, d.Terminate(old), cacheAge+2*time.Second)
		require.NoError(t, next.Ready(testenv.Within(t, time.Minute)))
		require.Equal(t, id, next.Status().ClusterID, "a new cluster has none of the locks")
		next.RequireLocks(time.Second)
	})
}
