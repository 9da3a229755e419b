//go:build unix

package manifesttest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

const (
	pauseImage = "registry.example/pause:1"

	// placementUpdates is the number of rolling updates in each case. The first one replaces the pods of a released manifest.
	placementUpdates = 3
)

// The scheduler must count only the pods of the new version, since the others are about to leave.
func TestDeploymentSpreadsEachVersion(t *testing.T) {
	_, deployment := readDeployment(t)
	requireSpread(t, deployment.Spec.Template.Spec, deployment.Spec.Selector, []string{apps.DefaultDeploymentUniqueLabelKey})
}

// A StatefulSet deletes each pod before it creates the successor. So the pods of both versions must count.
func TestStatefulSetSpreadsAllVersions(t *testing.T) {
	set := read(t).set
	own := set.Spec.Selector.DeepCopy() // without the pods of a Job
	own.MatchExpressions = []meta.LabelSelectorRequirement{{Key: apps.PodIndexLabel, Operator: meta.LabelSelectorOpExists}}
	requireSpread(t, set.Spec.Template.Spec, own, nil)
}

// requireSpread checks that a pod avoids the zones and nodes of the selected pods that share its values of some labels.
func requireSpread(t *testing.T, pod core.PodSpec, selector *meta.LabelSelector, sharedLabels []string) {
	t.Helper()
	var topologies []string
	for _, c := range pod.TopologySpreadConstraints {
		topologies = append(topologies, c.TopologyKey)
		require.Equal(t, selector, c.LabelSelector)
		require.Equal(t, sharedLabels, c.MatchLabelKeys, c.TopologyKey)
	}
	require.Equal(t, []string{core.LabelTopologyZone, core.LabelHostname}, topologies)

	require.NotNil(t, pod.Affinity, "the scheduler ignores all of the constraints on nodes without a zone")
	otherNodes := core.PodAffinityTerm{TopologyKey: core.LabelHostname, LabelSelector: selector, MatchLabelKeys: sharedLabels}
	require.Equal(t, &core.PodAntiAffinity{
		PreferredDuringSchedulingIgnoredDuringExecution: []core.WeightedPodAffinityTerm{{Weight: 100, PodAffinityTerm: otherNodes}},
	}, pod.Affinity.PodAntiAffinity)
}

// Both manifests in a Kubernetes with three nodes, of which one has the most room. No node may get a majority of the pods.
// Only the scheduler and the controllers are under test, so the pods run no application, and an update takes seconds.
func TestPlacementInKubernetes(t *testing.T) {
	c := connect(t)
	for _, node := range []string{"node2", "node3"} {
		c.occupy(node)
	}
	t.Run("with zones", func(t *testing.T) { c.testPlacement(t, "zones") })
	c.kubectl("label", "nodes", "--all", core.LabelTopologyZone+"-")
	t.Run("without zones", func(t *testing.T) { c.testPlacement(t, "no-zones") })
}

// occupy reserves some of a node's processors, as other applications do.
func (c *cluster) occupy(node string) {
	c.Helper()
	pod := core.Pod{TypeMeta: meta.TypeMeta{APIVersion: "v1", Kind: "Pod"}, ObjectMeta: meta.ObjectMeta{Name: "other-" + node}}
	pod.Spec = read(c.T).workers.Spec.Template.Spec // it meets the Pod Security Standard of the namespace
	pod.Spec.NodeName = node
	removeApplication(&pod.Spec, "500m")
	c.applyObject(pod)
}

func (c *cluster) testPlacement(t *testing.T, namespace string) {
	for _, replicas := range []int32{3, 5} {
		t.Run(fmt.Sprintf("a Deployment of %d pods", replicas), func(t *testing.T) {
			t.Parallel()
			d := newDeployment(c.inNamespace(t, fmt.Sprint(namespace, "-", replicas)), int(replicas), pauseImage)
			d.placeVersion(d.releasedManifest(unspreadManifest), "released")
			for update := range placementUpdates {
				version := fmt.Sprint("update ", update+1)
				assertNoNodeHasMajority(t, d.placeVersion(d.manifest(), version), version)
			}
		})
	}
	t.Run("the StatefulSet", func(t *testing.T) {
		t.Parallel()
		own, set := c.inNamespace(t, namespace+"-set"), read(t).set
		set.Spec.VolumeClaimTemplates = nil
		removeApplication(&set.Spec.Template.Spec, "10m")
		own.applyObject(set)
		assertNoNodeHasMajority(t, own.awaitVersion("", int(*set.Spec.Replicas)), "the start")
	})
}

// placeVersion rolls out the Deployment of a manifest as a new version, and returns its pods.
func (d *deployment) placeVersion(manifest, version string) map[string]core.Pod {
	d.Helper()
	documents := strings.Split(manifest, "\n---\n")
	var deployment apps.Deployment
	require.NoError(d, yaml.UnmarshalStrict([]byte(documents[len(documents)-1]), &deployment))
	deployment.Spec.Replicas = new(int32(d.replicas))
	deployment.Spec.MinReadySeconds = 0
	deployment.Spec.Template.Annotations = map[string]string{"version": version}
	removeApplication(&deployment.Spec.Template.Spec, "10m")
	d.applyObject(deployment)
	return d.awaitVersion(version, d.replicas)
}

// awaitVersion waits until only ready pods with the annotation "version" of a value exist, and returns them.
func (c *cluster) awaitVersion(version string, replicas int) (pods map[string]core.Pod) {
	c.Helper()
	c.await(fmt.Sprintf("there are just %d pods, ready and of the version %q", replicas, version), func() bool {
		var ready int
		pods, ready = c.pods()
		for _, p := range pods {
			if p.Annotations["version"] != version {
				return false
			}
		}
		return len(pods) == replicas && ready == replicas
	})
	return pods
}

// removeApplication makes a pod ready as soon as it runs, and lets it request the given processors. It keeps the rules for its placement.
func removeApplication(pod *core.PodSpec, processors string) {
	pod.Volumes = nil
	pod.Containers = []core.Container{{
		Name:            "app",
		Image:           pauseImage,
		SecurityContext: pod.Containers[0].SecurityContext,
		Resources:       core.ResourceRequirements{Requests: core.ResourceList{core.ResourceCPU: resource.MustParse(processors)}},
	}}
}

func (c *cluster) applyObject(object any) {
	c.Helper()
	text, err := json.Marshal(object)
	require.NoError(c, err)
	require.NoError(c, c.try(string(text), "apply", "--validate=false", "--openapi-patch=false", "-f", "-")) // the schema takes long to load
}

func assertNoNodeHasMajority(t *testing.T, pods map[string]core.Pod, after string) {
	t.Helper()
	podsOn := make(map[string]int)
	for _, p := range pods {
		podsOn[p.Spec.NodeName]++
	}
	t.Logf("after %s: %v", after, podsOn)
	for node, count := range podsOn {
		assert.LessOrEqual(t, count, len(pods)/2, "%s has a majority of the pods after %s", node, after)
	}
}
