//go:build unix

package manifesttest

import (
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

const securityPage = "docs/SECURITY.md"

// createPeersSecret runs the manual's command for a first start.
func (c *cluster) createPeersSecret() {
	c.Helper()
	c.shell(".", c.commands(securityPage, "In Kubernetes")[0])
}

func (c *cluster) deletePeersSecret() {
	c.Helper()
	c.kubectl("delete", "secret", "app-peers")
}

// changeSecret follows the manual from a Deployment that has no secret. It applies the new manifest,
// whose pods wait for the Secret. It then turns the secret on, rotates it and turns it off.
func (d *deployment) changeSecret() {
	d.deletePeersSecret()
	d.image = releasedImage
	d.apply(d.releasedManifest(openRelease))
	d.settle()
	d.awaitRollout()
	began := time.Now()
	d.image = appImage
	d.apply(d.manifest())
	for _, procedure := range []struct {
		heading string
		reports []string // after each of its updates
	}{
		{"Turn it on", []string{"optional", "secret"}},
		{"Rotate it", []string{"secret", "secret"}},
		{"Turn it off", []string{"optional", "none"}},
	} {
		updates := d.commands(securityPage, procedure.heading)
		require.Len(d, updates, len(procedure.reports))
		for i, commands := range updates {
			d.shell(".", commands)
			d.requireAuthentication(procedure.reports[i])
		}
	}
	d.settle()
	require.Less(d, slices.Max(d.history().pauses(began)), time.Second, "the updates must keep the cluster")
}

// requireAuthentication checks what the pods report, except those that are stopping.
func (c *cluster) requireAuthentication(want string) {
	c.Helper()
	pods, _ := c.pods()
	require.NotEmpty(c, pods)
	for name, p := range pods {
		if p.DeletionTimestamp == nil {
			var page api.Cluster
			require.NoError(c, getJSON(podURL(p, "/quorumlock/cluster.json"), &page), name)
			require.Equal(c, want, page.PeerAuthentication, name)
		}
	}
}
