//go:build unix

package manifesttest

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	core "k8s.io/api/core/v1"
)

// manifestChanges have no counterpart with client-go.
var manifestChanges = []struct {
	name string
	pods int
	play func(*deployment)
}{
	{"a spread is updated", 5, (*deployment).updateSpread},
	{"the manifest is applied over the last release", 2, (*deployment).applyOverLastRelease},
	{"the manifest is applied over the last release without a cluster name", 3, (*deployment).applyOverUnnamedCluster},
	{"the last release is updated without a secret", 3, (*deployment).updateWithoutSecret},
	{"a secret is turned on, rotated and turned off", 2, (*deployment).changeSecret},
	{"the cluster is renamed", 1, (*deployment).rename},
	{"the released manifest is applied over a Deployment without the library", 3, func(d *deployment) { d.Log(d.applyOverExisting(d.oldManifestForNewImage())) }},
	{"the released manifest is applied after a wrong image", 2, func(d *deployment) { d.Log(d.applyAfterWrongImage(d.oldManifestForNewImage())) }},
	{"a service that locks first is installed", 2, (*deployment).install},
	{"its installation is stuck beside pods without the library", 1, (*deployment).installWhenStuck},
	{"its installation is stuck after a wrong image", 1, (*deployment).installAfterWrongImage},
}

// testSecret has the variables that only these tests need. Without kube-proxy, client-go must dial the API server directly.
const testSecret = `apiVersion: v1
kind: Secret
metadata: {name: app}
stringData: {OPERATOR_TOKEN: ` + operatorToken + `, KUBERNETES_SERVICE_HOST: ` + nameServerHost + `, KUBERNETES_SERVICE_PORT: "6443"}
---
`

// The selector of the Service "app-peers", as a pattern, and a selector that also lists pods without the label.
const (
	narrowSelector = `selector: \{app: app, quorumlock: peer\}`
	wideSelector   = "selector: {app: app}"
)

func (d *deployment) manifest() string {
	text, err := os.ReadFile(exampleDir + "/deployment.yaml")
	require.NoError(d, err)
	return string(text)
}

func (d *deployment) releasedManifest(release string) string {
	return d.releasedFile(release, "deployment.yaml")
}

// oldManifestForNewImage returns a released manifest that has no secret, with the changelog's step for that case.
func (d *deployment) oldManifestForNewImage() string {
	return d.edit(d.releasedManifest(unnamedManifest), ` env:\n`, " env:\n"+allowPlaintext)
}

func (c *cluster) releasedFile(release, name string) string {
	text, err := exec.Command("git", "show", release+":examples/kubernetes/"+name).Output()
	require.NoError(c, err)
	return string(text)
}

// edit replaces the first match of a pattern, which must have one.
func (d *deployment) edit(manifest, pattern, replacement string) string {
	d.Helper()
	match := regexp.MustCompile(pattern).FindString(manifest)
	require.NotEmpty(d, match, "the manifest has no %q", pattern)
	return strings.Replace(manifest, match, replacement, 1)
}

// adapt gives a manifest the deployment's size and image, and requests that let all tests share a node.
func (d *deployment) adapt(manifest string) string {
	d.Helper()
	manifest = d.edit(manifest, `replicas: \d+`, fmt.Sprint("replicas: ", d.replicas))
	manifest = d.edit(manifest, appImage, d.image)
	manifest = d.edit(manifest, "cpu: 100m, memory: 128Mi", "cpu: 15m, memory: 32Mi")
	if !d.usesLibrary() {
		manifest = d.edit(manifest, "automountServiceAccountToken: false", "automountServiceAccountToken: true")
	}
	return testSecret + manifest
}

func (d *deployment) apply(manifest string) {
	d.Helper()
	require.NoError(d, d.try(d.adapt(manifest), "apply", "--validate=false", "--openapi-patch=false", "-f", "-")) // the schema takes long to load
}

func (d *deployment) start() {
	d.Helper()
	d.apply(d.manifest())
	d.settle()
}

func (d *deployment) awaitRollout() {
	d.Helper()
	d.kubectl("rollout", "status", "deployment/app", "--timeout", patience.String())
}

// rollOut applies a manifest, and says when the rollout was complete and the singleton ran.
func (d *deployment) rollOut(manifest string) string {
	began := time.Now()
	d.apply(manifest)
	d.settle()
	return fmt.Sprintf("completes in %.0f s", time.Since(began).Seconds())
}

func (d *deployment) applyOverExisting(manifest string) string {
	d.startWithoutLibrary()
	return d.rollOut(manifest)
}

func (d *deployment) startWithoutLibrary() {
	d.kubectl("create", "deployment", "app", "--image=registry.example/pause:1", fmt.Sprint("--replicas=", d.replicas), "--save-config")
	d.await("the pods without the library are ready", func() bool { _, ready := d.pods(); return ready == d.replicas })
}

func (d *deployment) applyAfterWrongImage(manifest string) string {
	d.startWithWrongImage(manifest)
	return d.rollOut(manifest)
}

func (d *deployment) startWithWrongImage(manifest string) {
	d.apply(d.edit(manifest, appImage, appImage+"-typo\n          imagePullPolicy: Never"))
	d.await("the pods that cannot start are listed", func() bool { return len(d.lookUp("app-peers")) == d.replicas })
}

// applyOverLastRelease upgrades, and then takes back only the image.
func (d *deployment) applyOverLastRelease() {
	d.image = releasedImage
	d.apply(d.releasedManifest(lastRelease))
	d.settle()
	for _, image := range []string{appImage, releasedImage} {
		d.awaitRollout() // Kubernetes spares only pods that are available
		began := time.Now()
		d.image = image
		d.apply(d.manifest())
		d.settle()
		require.Less(d, slices.Max(d.history().pauses(began)), time.Second, "the update to %s must keep the cluster", image)
	}
}

// applyOverUnnamedCluster first applies the present manifest as it is, which must start no pod. It then follows the manual
// for pods that already take locks: it restores the selector and the cluster's name, and only then turns the secret on.
func (d *deployment) applyOverUnnamedCluster() {
	d.deletePeersSecret()
	d.image = releasedImage
	d.apply(d.releasedManifest(unnamedManifest))
	old := d.awaitAvailable()
	began := time.Now()
	d.image = appImage
	d.apply(d.manifest())
	d.await("a new pod waits for the Secret", func() bool {
		pods, _ := d.pods()
		return slices.ContainsFunc(slices.Collect(maps.Values(pods)), lacksSecret)
	})
	d.requireKept(old)

	adapted := d.edit(d.manifest(), narrowSelector, wideSelector)
	adapted = d.edit(adapted, `.*name: QUORUMLOCK_CLUSTER.*\n`, "")
	d.apply(adapted)
	d.await("the pod with the other cluster name is gone", func() bool {
		pods, _ := d.pods()
		return !slices.ContainsFunc(slices.Collect(maps.Values(pods)), hasClusterName)
	})
	d.shell(".", d.commands(securityPage, "Turn it on")[0])
	d.settle()
	d.shell(".", d.commands("docs/KUBERNETES.md", "If your pods already take locks")[0])
	d.awaitJobs()
	require.Len(d, d.lookUp("app-peers"), d.replicas)
	require.Less(d, slices.Max(d.history().pauses(began)), time.Second)
}

func lacksSecret(p core.Pod) bool {
	return slices.ContainsFunc(p.Status.ContainerStatuses, func(s core.ContainerStatus) bool {
		return s.State.Waiting != nil && strings.Contains(s.State.Waiting.Message, `secret "app-peers" not found`)
	})
}

func hasClusterName(p core.Pod) bool {
	return environment(p.Spec.Containers[0])["QUORUMLOCK_CLUSTER"] != ""
}

// awaitAvailable waits until the pods have settled, and until the present manifest would count them as available.
// Kubernetes need not spare younger pods. It returns the pods.
func (d *deployment) awaitAvailable() map[string]core.Pod {
	d.settle()
	pods, _ := d.pods()
	<-time.After(minReadyTime + 2*time.Second)
	return pods
}

// stallOnRename starts pods without a cluster name, and applies the manifest. The new pods have another name, so they must
// wait and say why. It returns the old pods.
func (d *deployment) stallOnRename() map[string]core.Pod {
	d.apply(d.edit(d.manifest(), `.*name: QUORUMLOCK_CLUSTER.*\n`, ""))
	old := d.awaitAvailable()
	d.apply(d.manifest())
	d.await("each new pod says that the names differ", func() bool {
		pods, _ := d.pods()
		for name, p := range pods {
			if _, isOld := old[name]; isOld {
				continue
			}
			if page, err := readDashboard(p); err != nil || !strings.Contains(page.Detail, "Options.Cluster is") {
				return false
			}
		}
		return len(pods) > d.replicas
	})
	stalled := time.Now()
	d.await("the new pods have had the time to found a cluster, or to take the old ones for silent", func() bool {
		_, ready := d.pods()
		require.Equal(d, d.replicas, ready)
		return time.Since(stalled) > 45*time.Second
	})
	d.requireKept(old)
	d.awaitJobs()
	require.Len(d, d.history().terms, 1)
	return old
}

// rename stalls at no cost, and evicts the pods that wait. It then follows the manual to take the new name.
func (d *deployment) rename() {
	d.completeJob("migrate", peerLabels) // the manual's commands must not wait for its pod
	old := d.stallOnRename()
	// Kubernetes evicts an unready pod anyway while the budget is met.
	d.kubectl("patch", "poddisruptionbudget/app", "--patch", `{"spec": {"maxUnavailable": null, "minAvailable": 5}}`)
	d.kubectl("wait", "poddisruptionbudget/app", "--for=jsonpath={.status.desiredHealthy}=5", "--timeout", patience.String())
	pods, _ := d.pods()
	for name := range pods {
		if _, isOld := old[name]; !isOld {
			require.NoError(d, d.evict(name))
		}
	}
	d.shell(".", d.commands("docs/KUBERNETES.md", "The cluster's name")[0])
	d.kubectl("scale", "deployment/app", fmt.Sprint("--replicas=", d.replicas))
	d.settle()
}

func (d *deployment) requireKept(old map[string]core.Pod) {
	d.Helper()
	pods, _ := d.pods()
	for name := range old {
		require.True(d, isReady(pods[name]), "%s must not be replaced", name)
	}
}
