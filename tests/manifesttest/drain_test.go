//go:build unix

package manifesttest

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	policy "k8s.io/api/policy/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// A budget that selects the pod of a Job refuses every eviction, or takes that pod for a voter.
func TestBudgetsLeaveOutJobs(t *testing.T) {
	budget, deployment := readDeployment(t)
	m := read(t)
	for name, c := range map[string]struct {
		budget          policy.PodDisruptionBudget
		template, added labels.Set // the controller adds labels to those of the template
	}{
		"Deployment":  {budget, deployment.Spec.Template.Labels, labels.Set{apps.DefaultDeploymentUniqueLabelKey: "7d9c"}},
		"StatefulSet": {m.budget, m.set.Spec.Template.Labels, labels.Set{apps.PodIndexLabel: "0"}},
	} {
		selector, err := meta.LabelSelectorAsSelector(c.budget.Spec.Selector)
		require.NoError(t, err)
		require.True(t, selector.Matches(labels.Merge(c.template, c.added)), name)
		require.False(t, selector.Matches(labels.Merge(c.template, labels.Set{batch.JobNameLabel: "migrate"})), name)
	}
}

// The cluster autoscaler keeps a node for each emptyDir that the pod's annotation does not name.
func TestAutoscalerMayEvictEveryPod(t *testing.T) {
	_, deployment := readDeployment(t)
	m := read(t)
	for _, pod := range []core.PodTemplateSpec{deployment.Spec.Template, m.set.Spec.Template, m.workers.Spec.Template} {
		disposable := strings.Split(pod.Annotations["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"], ",")
		for _, volume := range pod.Spec.Volumes {
			if volume.EmptyDir != nil {
				require.Contains(t, disposable, volume.Name)
			}
		}
	}
}

// The Deployment on three nodes, beside the pods of two Jobs. The manual's command drains the nodes of both standbys, which
// replaces most voters under the singleton. It then drains the last node, which has all pods by then.
func TestDrainInKubernetes(t *testing.T) {
	d := newDeployment(connect(t), 3, appImage)
	d.createPeersSecret()
	d.completeJob("plain", appLabels)
	d.completeJob("locking", peerLabels)
	d.scenario("start", func() { d.apply(d.manifest()) })
	// This says why at once, where a drain would only keep trying.
	d.kubectl("wait", "poddisruptionbudget/app", "--for=condition=DisruptionAllowed", "--timeout=1m")

	began := time.Now()
	holder, standbys := d.holder()
	others := []string{standbys[0].Spec.NodeName, standbys[1].Spec.NodeName}
	require.NotContains(t, others, holder.Spec.NodeName)
	d.scenario("the nodes of the standbys", func() {
		d.kubectl("cordon", others[0], others[1])
		d.drain(others[0])
		d.drain(others[1])
	})
	require.Empty(t, d.history().pauses(began), "the singleton must keep its term")

	d.scenario("the node of all pods", func() {
		d.kubectl("uncordon", others[0], others[1])
		d.drain(holder.Spec.NodeName)
	})
	require.Less(t, slices.Max(d.history().pauses(began)), time.Second)
	d.requireNoLoss()
}

// drain runs the manual's command, and checks that the budget has let it take only one pod at a time.
func (d *deployment) drain(node string) {
	d.Helper()
	script := d.commands("docs/KUBERNETES.md", "Drain a node")[0]
	drained := make(chan error, 1)
	go func() { drained <- d.tryShell(".", "NODE="+node+"\n"+script) }()
	d.await(node+" is drained", func() bool {
		_, ready := d.pods()
		require.GreaterOrEqual(d, ready, d.replicas-1)
		return len(drained) > 0
	})
	require.NoError(d, <-drained)
}
