//go:build unix

package manifesttest

import (
	"slices"
	"time"

	"github.com/stretchr/testify/require"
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

// withoutSecret replaces the two variables that a manifest takes from the Secret by other lines.
func (d *deployment) withoutSecret(manifest, variables string) string {
	d.Helper()
	return d.edit(manifest, `(?s) *- name: QUORUMLOCK_SECRET\n.*?key: allow-plaintext[^\n]*\n`, variables)
}

const allowPlaintext = `            - {name: QUORUMLOCK_ALLOW_PLAINTEXT, value: "true"}` + "\n"

// updateWithoutSecret starts from the last release, which needed no setting to run without a secret. It updates the image
// alone, which must stall, and then together with AllowPlaintext. It undoes each of the two updates.
func (d *deployment) updateWithoutSecret() {
	d.deletePeersSecret()
	d.image = releasedImage
	d.apply(d.withoutSecret(d.releasedManifest(lastRelease), ""))
	old := d.awaitAvailable()
	began := time.Now()
	undo := func() {
		d.image = releasedImage
		d.kubectl("rollout", "undo", "deployment/app")
	}

	d.kubectl("set", "image", "deployment/app", "app="+appImage)
	d.await("the new pod has named the remedy, also after a restart", func() bool { return len(d.history().refused) >= 2 })
	d.awaitAftermath()
	d.requireKept(old)
	undo()
	d.await("the new pod is gone", func() bool { pods, _ := d.pods(); return len(pods) == d.replicas })
	d.settle()
	d.requireKept(old)
	d.requireNoPause(began)

	d.image = appImage
	d.apply(d.withoutSecret(d.manifest(), allowPlaintext))
	d.settle()
	d.requireAuthentication("none")
	d.awaitRollout() // Kubernetes spares only pods that are available
	undo()
	d.settle()
	require.Less(d, slices.Max(d.history().pauses(began)), time.Second, "the updates must keep the cluster")
	d.requireNoLoss()
}

// changeSecret follows the manual from pods that have AllowPlaintext alone. It applies the manifest, whose pods wait for the
// Secret. It then turns the secret on, rotates it and turns it off.
func (d *deployment) changeSecret() {
	d.deletePeersSecret()
	d.apply(d.withoutSecret(d.manifest(), allowPlaintext))
	d.settle()
	d.awaitRollout()
	began := time.Now()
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
	d.requireNoLoss()
}

// requireAuthentication checks what the pods report, except those that are stopping.
func (c *cluster) requireAuthentication(want string) {
	c.Helper()
	pods, _ := c.pods()
	require.NotEmpty(c, pods)
	for name, p := range pods {
		if p.DeletionTimestamp == nil {
			page, err := readDashboard(p)
			require.NoError(c, err, name)
			require.Equal(c, want, page.PeerAuthentication, name)
		}
	}
}
