package dashboard

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
)

func TestThePageSaysWhetherPeersAreAuthenticated(t *testing.T) {
	for want, secrets := range map[string][]string{"none": nil, "secret": {strings.Repeat("s", 32)}} {
		synctest.Test(t, func(t *testing.T) {
			_, all := simulate(t, 1, func(o *quorumlock.Options) { o.Secrets = secrets })
			h := New(all[0], Options{})
			require.Contains(t, get(h, "/").Body.String(), "<dt>Peer authentication</dt><dd>"+want+"</dd>")
			cluster := decoded[api.Cluster](t, get(h, "/cluster.json"))
			require.Equal(t, want, cluster.PeerAuthentication)
			require.Equal(t, len(secrets), cluster.SecretCount)
			require.Equal(t, "ok", cluster.Health)
			require.Empty(t, cluster.Warnings)
		})
	}
}

func TestThePageCountsTheSecretsOfEachInstance(t *testing.T) {
	a, b := strings.Repeat("a", 32), strings.Repeat("b", 32)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Discover(2))
		c.Configure = func(o *quorumlock.Options) { o.Secrets = []string{a, a} }
		require.NotContains(t, get(New(c.Up().Nodes[0].Node, Options{}), "/").Body.String(), "secrets: ")
		c.Configure = func(o *quorumlock.Options) { o.Secrets = []string{a, b} }
		updated := c.Add(1)[0]
		c.Settle()

		h := New(updated.Node, Options{})
		counts := make(map[string]int)
		for _, m := range decoded[api.Cluster](t, get(h, "/cluster.json")).Instances {
			counts[m.Address] = m.SecretCount
		}
		require.Equal(t, map[string]int{c.Nodes[0].Address: 1, c.Nodes[1].Address: 1, updated.Address: 2}, counts)
		page := get(h, "/").Body.String()
		require.Contains(t, page, "<dt>Secrets</dt><dd>2</dd>")
		require.Equal(t, 2, strings.Count(page, ">secrets: 1<"))
		require.Equal(t, 1, strings.Count(page, ">secrets: 2<"))
	})
}
