package manifesttest

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	core "k8s.io/api/core/v1"
)

// A statefulSet is quorumlock.yaml in a cluster.
type statefulSet struct{ *cluster }

// The StatefulSet in a Kubernetes with six nodes in three zones: its pods start, are evicted, and are updated well and badly.
func TestStatefulSetInZones(t *testing.T) {
	s := statefulSet{connect(t)}
	s.kubectl("label", "nodes", "--selector", core.LabelTopologyZone+"=eu-1c", "zone=withheld")
	s.kubectl("label", "nodes", "--selector", "zone=withheld", core.LabelTopologyZone+"-")
	s.createSecrets()
	s.kubectl("apply", "--validate=strict", "-k", exampleDir)
	s.await("two zones take one pod each, and the others wait for the third", func() bool {
		pods, _ := s.pods()
		return len(pods) == 5 && unschedulable(pods) == 3
	})
	s.kubectl("label", "nodes", "--selector", "zone=withheld", core.LabelTopologyZone+"=eu-1c")
	s.settle()
	s.spread()

	require.NoError(t, s.evict("app-0"))
	require.ErrorContains(t, s.evict("app-1"), "disruption budget", "one is gone already")
	s.settle()

	before, _ := s.pods()
	s.kubectl("set", "image", "statefulset/app", "app=registry.example/app:2")
	s.update("registry.example/app:2")
	after, _ := s.pods()
	for name, p := range before {
		require.NotEqual(t, p.Status.PodIP, after[name].Status.PodIP, "another address, and nobody minds")
		require.Zero(t, after[name].Status.ContainerStatuses[0].RestartCount)
	}
	s.spread()

	s.kubectl("set", "image", "statefulset/app", "app=registry.example/app:none")
	s.await("the update stops at a pod that cannot start", func() bool {
		pods, ready := s.pods()
		last, exists := pods["app-4"]
		return ready == 4 && exists && last.Spec.Containers[0].Image == "registry.example/app:none"
	})
	s.kubectl("rollout", "undo", "statefulset/app")
	s.update("registry.example/app:2")
	pods, _ := s.pods()
	require.Zero(t, pods["app-0"].Status.ContainerStatuses[0].RestartCount)
}

// createSecrets runs the manual's commands for a first start.
func (s statefulSet) createSecrets() {
	s.Helper()
	s.createPeersSecret()
	s.shell(".", "TOKEN="+operatorToken+"\n"+s.recipe("The operator's token")[0])
}

// settle waits until five pods are ready, and no update is in progress.
func (s statefulSet) settle() {
	s.Helper()
	s.settleAt(5)
}

func (s statefulSet) settleAt(replicas int) {
	s.Helper()
	s.kubectl("rollout", "status", "statefulset/app", "--timeout", patience.String())
	s.await(fmt.Sprint(replicas, " pods are ready"), func() bool {
		pods, ready := s.pods()
		return len(pods) == replicas && ready == replicas
	})
}

// unschedulable counts the pods for which the scheduler has found no node.
func unschedulable(pods map[string]core.Pod) (n int) {
	for _, p := range pods {
		if slices.ContainsFunc(p.Status.Conditions, func(is core.PodCondition) bool { return is.Reason == core.PodReasonUnschedulable }) {
			n++
		}
	}
	return n
}

// spread wants two, two and one pod in the zones, no two on one node, and each replica to
// know where it is.
func (s statefulSet) spread() {
	s.Helper()
	var nodes core.NodeList
	require.NoError(s, getJSON(apiProxy+"/api/v1/nodes", "", &nodes))
	zoneOf := make(map[string]string)
	for _, n := range nodes.Items {
		zoneOf[n.Name] = n.Labels[core.LabelTopologyZone]
	}
	pods, _ := s.pods()
	used, count, zones := make(map[string]bool), make(map[string]int), make(map[string]string)
	for name, p := range pods {
		used[p.Spec.NodeName] = true
		zones[name+".app-replicas:7000"] = zoneOf[p.Spec.NodeName]
		count[zoneOf[p.Spec.NodeName]]++
	}
	require.Len(s, used, 5)
	require.Equal(s, []int{1, 2, 2}, slices.Sorted(maps.Values(count)))
	s.await("the page knows the zones", func() bool {
		shown := make(map[string]string)
		for _, m := range members(pods["app-0"]) {
			shown[m.Address] = m.Zone
		}
		return maps.Equal(zones, shown)
	})
}

// update waits until all pods are ready with an image, and sees that never more than one
// is not.
func (s statefulSet) update(image string) {
	s.Helper()
	s.await("all pods have "+image, func() bool {
		pods, ready := s.pods()
		require.GreaterOrEqual(s, ready, 4, "one at a time")
		done := ready == 5
		for _, p := range pods {
			done = done && p.Spec.Containers[0].Image == image
		}
		return done
	})
	s.settle()
}
