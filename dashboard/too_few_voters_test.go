package dashboard

import (
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

func TestFailedDiskShowsAtEveryInstance(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows cannot rename a directory that has open files")
	}
	synctest.Test(t, func(t *testing.T) {
		c := namedInstances(t, 3)
		victim := c.Voters()[1]
		require.NoError(t, os.Rename(victim.Options.Dir, victim.Options.Dir+".gone"))
		require.NoError(t, os.WriteFile(victim.Options.Dir, nil, 0o600))
		time.Sleep(reportsSettle)

		problem := podOf(victim) + " (" + victim.Address + ") cannot host a replica"
		for _, n := range c.Nodes {
			h := New(n.Node, Options{})
			cluster := decoded[api.Cluster](t, get(h, "/cluster.json"))
			require.Equal(t, "degraded", cluster.Health)
			require.Contains(t, cluster.Detail, problem)
			require.Contains(t, cluster.NextStep, "Replace that instance")

			page := get(h, "/").Body.String()
			require.Contains(t, page, `class="health warn" id="health"`)
			require.Contains(t, page, problem)
			require.Contains(t, page, cluster.NextStep)
		}
	})
}
