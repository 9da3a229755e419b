//go:build unix

package manifesttest

import (
	"os"
	"path/filepath"

	"github.com/stretchr/testify/require"
)

// These cases follow the manual with a service that takes a lock before it opens its HTTP port. Its probe cannot pass
// without a cluster, so Kubernetes removes no pod that blocks the founding.

// install replaces pods without the library, beside another that stays, as a Job's would.
func (d *deployment) install() {
	d.image = migratingImage
	d.startWithoutLibrary()
	d.kubectl("run", "other", "--image=registry.example/pause:1", "--labels=app=app")
	d.await("the other pod is ready", func() bool { _, ready := d.pods(); return ready == d.replicas+1 })
	d.followFirstInstallation()
	d.requireInstalled()
	require.Len(d, d.lookUp("app-peers"), d.replicas)
}

// installWhenStuck begins with a selector that also lists the old pods, as in a user's own chart.
func (d *deployment) installWhenStuck() {
	d.image = migratingImage
	d.startWithoutLibrary()
	d.applyAndGetStuck(d.edit(d.manifest(), narrowSelector, wideSelector))
	d.followFirstInstallation()
	d.requireInstalled()
}

func (d *deployment) installAfterWrongImage() {
	d.image = migratingImage
	d.startWithWrongImage(d.manifest())
	var replicaSet string
	pods, _ := d.pods()
	for _, p := range pods {
		replicaSet = p.OwnerReferences[0].Name
	}
	d.applyAndGetStuck(d.manifest())
	d.shell(".", "BROKEN="+replicaSet+"\n"+d.commands("docs/KUBERNETES.md", "If the first rollout is stuck")[0])
	d.awaitRollout()
	d.requireInstalled()
}

func (d *deployment) applyAndGetStuck(manifest string) {
	d.Helper()
	d.apply(manifest)
	d.await("the new pod says what it waits for", func() bool { return d.logged("every address in the discovery list must respond") > 0 })
	require.Zero(d, d.logged("the migration runs"))
}

func (d *deployment) followFirstInstallation() {
	d.Helper()
	dir := d.TempDir()
	require.NoError(d, os.WriteFile(filepath.Join(dir, "deployment.yaml"), []byte(d.adapt(d.manifest())), 0o600))
	d.shell(dir, d.commands("docs/KUBERNETES.md", "The first installation")[0])
}

func (d *deployment) requireInstalled() {
	d.Helper()
	require.Equal(d, d.replicas, d.logged("the migration runs"), "each pod must have had the lock once")
	h := d.history()
	_, running := h.running()
	require.True(d, running, "the singleton must run")
	require.Len(d, h.terms, 1, "the singleton must not have paused")
}
