//go:build unix

package manifesttest

import (
	"os"
	"os/exec"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

const (
	monitoringPage  = "docs/MONITORING.md"
	operatorHeading = "The Prometheus Operator"
)

// operatorSpec runs one of the manual's commands for the Prometheus Operator, and returns the spec of the object that it applies.
// kube-prometheus-stack selects only objects with the name of its release as a label.
func operatorSpec[Spec any](t *testing.T, command int, kind string) Spec {
	t.Helper()
	shell := exec.Command("bash", "-euc", "kubectl() { cat; }\n"+codeBlocks(t, monitoringPage, operatorHeading, "sh")[command])
	shell.Dir = repository + "/metrics"
	shell.Env = append(os.Environ(), "RELEASE=stack")
	applied, err := shell.Output()
	require.NoError(t, err)
	var object struct {
		meta.TypeMeta
		Metadata meta.ObjectMeta
		Spec     Spec
	}
	require.NoError(t, yaml.UnmarshalStrict(applied, &object))
	require.Equal(t, kind, object.Kind)
	require.Equal(t, "stack", object.Metadata.Labels["release"])
	return object.Spec
}

func TestPodMonitorFindsThePods(t *testing.T) {
	monitor := operatorSpec[struct {
		Selector            meta.LabelSelector
		PodMetricsEndpoints []struct{ Port, Path string }
	}](t, 0, "PodMonitor")
	_, deployment := readDeployment(t)
	pod := deployment.Spec.Template
	require.Equal(t, pod.Labels, monitor.Selector.MatchLabels)
	require.True(t, slices.ContainsFunc(pod.Spec.Containers[0].Ports, func(p core.ContainerPort) bool {
		return p.Name == monitor.PodMetricsEndpoints[0].Port
	}))

	var admitted []networking.NetworkPolicyPeer
	require.NoError(t, yaml.UnmarshalStrict([]byte(codeBlocks(t, monitoringPage, operatorHeading, "yaml")[0]), &admitted))
	require.Equal(t, map[string]string{core.LabelMetadataName: "monitoring"}, admitted[0].NamespaceSelector.MatchLabels)
}

// The shell must leave the rules as they are, although they contain variables such as $labels.
func TestPrometheusRuleHasTheAlerts(t *testing.T) {
	text, err := os.ReadFile(repository + "/metrics/alerts.yaml")
	require.NoError(t, err)
	var alerts map[string]any
	require.NoError(t, yaml.Unmarshal(text, &alerts))
	require.Equal(t, alerts, operatorSpec[map[string]any](t, 1, "PrometheusRule"))
}
