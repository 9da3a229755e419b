package manifesttest

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/tests/internal/gobuild"
)

// A manifest is the file, decoded.
type manifest struct {
	headless, locks, web core.Service
	budget               policy.PodDisruptionBudget
	wall                 networking.NetworkPolicy
	set                  apps.StatefulSet
	workers              apps.Deployment
}

func read(t *testing.T) (m manifest) {
	decode(t, exampleDir+"/quorumlock.yaml", &m.headless, &m.locks, &m.web, &m.budget, &m.wall, &m.set, &m.workers)
	return m
}

func readDeployment(t *testing.T) (budget policy.PodDisruptionBudget, deployment apps.Deployment) {
	decode(t, exampleDir+"/deployment.yaml", new(core.Service), new(core.Service), new(networking.NetworkPolicy), &budget, &deployment)
	return budget, deployment
}

// decode reads the documents of a file, in their order.
func decode(t *testing.T, file string, into ...any) {
	raw, err := os.ReadFile(file)
	require.NoError(t, err)
	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{apps.AddToScheme, core.AddToScheme, networking.AddToScheme, policy.AddToScheme} {
		require.NoError(t, add(scheme))
	}
	documents := bytes.Split(raw, []byte("\n---\n"))
	require.Len(t, documents, len(into))
	for i, d := range documents {
		require.NoError(t, yaml.UnmarshalStrict(d, into[i]), "%s", d) // no field that there is not, none twice
		kind := into[i].(runtime.Object).GetObjectKind().GroupVersionKind()
		require.NotEqual(t, schema.GroupVersionKind{}, kind)
		known, _, err := scheme.ObjectKinds(into[i].(runtime.Object))
		require.NoError(t, err)
		require.Contains(t, known, kind)
	}
}

// The Service lists every pod of the Deployment under the name that the pods look up, and only they reach its port.
func TestDeploymentHoldsTogether(t *testing.T) {
	var (
		peers, web core.Service
		wall       networking.NetworkPolicy
		deployment apps.Deployment
	)
	decode(t, exampleDir+"/deployment.yaml", &peers, &web, &wall, new(policy.PodDisruptionBudget), &deployment)
	labels, pod := deployment.Spec.Selector.MatchLabels, deployment.Spec.Template.Spec
	app, port := pod.Containers[0], peers.Spec.Ports[0]
	require.Subset(t, deployment.Spec.Template.Labels, labels)
	require.Equal(t, map[string]string{"app": "app", "quorumlock": "peer"}, peers.Spec.Selector, "another selector would drop running pods from the list")
	require.Equal(t, "app-peers", peers.Name, "under another name, the new pods could get a list of their own")
	require.Subset(t, deployment.Spec.Template.Labels, peers.Spec.Selector)
	requireSecretIsMandatory(t, app)
	require.Equal(t, labels, web.Spec.Selector)
	require.Contains(t, strings.Fields(environment(app)["DASHBOARD_HOSTS"]), web.Name)
	requireVoteGatesOnlyTheStart(t, app)
	require.Equal(t, core.ClusterIPNone, peers.Spec.ClusterIP)
	require.True(t, peers.Spec.PublishNotReadyAddresses)
	require.Equal(t, "true", environment(app)["QUORUMLOCK_STAYS_LISTED"])
	require.Equal(t, fmt.Sprintf("%s:%d", peers.Name, port.Port), environment(app)["QUORUMLOCK_DISCOVER"])
	require.Contains(t, app.Ports, core.ContainerPort{Name: port.TargetPort.StrVal, ContainerPort: port.Port})
	require.Greater(t, *pod.TerminationGracePeriodSeconds, app.Lifecycle.PreStop.Sleep.Seconds+26, "app.Serve")
	for _, c := range pod.TopologySpreadConstraints {
		require.Equal(t, labels, c.LabelSelector.MatchLabels)
	}

	require.Equal(t, labels, wall.Spec.PodSelector.MatchLabels)
	var admitted []networking.NetworkPolicyPeer
	for _, rule := range wall.Spec.Ingress {
		require.Len(t, rule.Ports, 1, "a rule without ports opens all")
		if *rule.Ports[0].Port == port.TargetPort {
			admitted = append(admitted, rule.From...)
		}
	}
	require.Equal(t, []networking.NetworkPolicyPeer{{PodSelector: deployment.Spec.Selector}}, admitted)
}

// requireSecretIsMandatory checks that a missing Secret keeps a pod from starting. The pod would otherwise crash, or run without authentication.
func requireSecretIsMandatory(t *testing.T, c core.Container) {
	t.Helper()
	reference := &core.SecretKeySelector{LocalObjectReference: core.LocalObjectReference{Name: "app-peers"}, Key: "secret"}
	require.Contains(t, c.Env, core.EnvVar{Name: "QUORUMLOCK_SECRET", ValueFrom: &core.EnvVarSource{SecretKeyRef: reference}})
}

// requireVoteGatesOnlyTheStart checks that a rolling update waits for a pod's vote, and that an outage of locks neither
// restarts the pod nor takes it out of its Service.
func requireVoteGatesOnlyTheStart(t *testing.T, c core.Container) {
	t.Helper()
	require.Equal(t, "/ready", c.StartupProbe.HTTPGet.Path)
	require.Greater(t, time.Duration(c.StartupProbe.PeriodSeconds*c.StartupProbe.FailureThreshold)*time.Second, 7*24*time.Hour)
	require.Equal(t, "/live", c.LivenessProbe.HTTPGet.Path)
	require.Equal(t, "/live", c.ReadinessProbe.HTTPGet.Path)
}

// The StatefulSet's objects agree on names, labels and ports, and keep a quorum.
func TestManifestHoldsTogether(t *testing.T) {
	m := read(t)
	labels, pod := m.set.Spec.Template.Labels, m.set.Spec.Template.Spec
	require.Equal(t, labels, m.set.Spec.Selector.MatchLabels)
	require.Equal(t, labels, m.headless.Spec.Selector)
	require.Equal(t, labels, m.web.Spec.Selector)
	require.Equal(t, labels, m.budget.Spec.Selector.MatchLabels)
	require.Equal(t, labels, m.wall.Spec.PodSelector.MatchLabels)
	require.Equal(t, labels, m.wall.Spec.Ingress[0].From[0].PodSelector.MatchLabels)
	require.Equal(t, m.headless.Name, m.set.Spec.ServiceName)
	require.Equal(t, core.ClusterIPNone, m.headless.Spec.ClusterIP)
	require.True(t, m.headless.Spec.PublishNotReadyAddresses)
	require.EqualValues(t, 5, *m.set.Spec.Replicas)
	require.Equal(t, 4, m.budget.Spec.MinAvailable.IntValue())
	require.Equal(t, []string{"0", "1", "2", "3", "4"}, m.budget.Spec.Selector.MatchExpressions[0].Values)
	require.Equal(t, apps.ParallelPodManagement, m.set.Spec.PodManagementPolicy)
	require.Equal(t, apps.RollingUpdateStatefulSetStrategyType, m.set.Spec.UpdateStrategy.Type)
	require.Equal(t, apps.RetainPersistentVolumeClaimRetentionPolicyType, m.set.Spec.PersistentVolumeClaimRetentionPolicy.WhenScaled)
	require.Greater(t, *pod.TerminationGracePeriodSeconds, pod.Containers[0].Lifecycle.PreStop.Sleep.Seconds+26, "app.Serve")
	require.Equal(t, core.LabelTopologyZone, pod.TopologySpreadConstraints[0].TopologyKey)
	for _, c := range pod.TopologySpreadConstraints {
		require.Equal(t, labels, c.LabelSelector.MatchLabels)
	}
	app := pod.Containers[0]
	requireVoteGatesOnlyTheStart(t, app)
	requireSecretIsMandatory(t, app)
	ports := make(map[string]int32)
	for _, p := range app.Ports {
		ports[p.Name] = p.ContainerPort
	}
	for _, s := range []core.Service{m.headless, m.locks, m.web} {
		for _, p := range s.Spec.Ports {
			require.Contains(t, ports, p.TargetPort.StrVal)
		}
	}
	for _, rule := range m.wall.Spec.Ingress {
		for _, p := range rule.Ports {
			require.Contains(t, ports, p.Port.StrVal)
		}
	}
	env := environment(app)
	require.Equal(t, fmt.Sprintf("$(POD_NAME).%s:%d", m.headless.Name, ports["raft"]), env["QUORUMLOCK_ADDRESS"])
	require.Equal(t, fmt.Sprintf(":%d", ports["raft"]), env["QUORUMLOCK_LISTEN"])
	var peers []string
	for i := range int(*m.set.Spec.Replicas) {
		peers = append(peers, fmt.Sprintf("%s-%d.%s:%d", m.set.Name, i, m.headless.Name, ports["raft"]))
	}
	require.Equal(t, strings.Join(peers, ", "), env["QUORUMLOCK_PEERS"])
	require.Equal(t, fmt.Sprintf(":%d", ports["http"]), env["HTTP"])
	from := make(map[string]*core.EnvVarSource)
	for _, e := range app.Env {
		from[e.Name] = e.ValueFrom
	}
	require.Equal(t, "metadata.labels['"+core.LabelTopologyZone+"']", from["QUORUMLOCK_ZONE"].FieldRef.FieldPath)
	require.NotContains(t, env, "QUORUMLOCK_MEMBERS", "it would override QUORUMLOCK_PEERS")
	require.NotContains(t, env, "QUORUMLOCK_JOIN")
	require.True(t, strings.HasPrefix(env["QUORUMLOCK_DIR"], app.VolumeMounts[0].MountPath+"/"))
	require.Equal(t, m.set.Spec.VolumeClaimTemplates[0].Name, app.VolumeMounts[0].Name)
}

// The workers find all replicas that are ready by one name, may reach the port that serves them, and have its token.
func TestWorkersFindTheReplicas(t *testing.T) {
	m := read(t)
	labels, pod := m.workers.Spec.Template.Labels, m.workers.Spec.Template.Spec
	require.Equal(t, labels, m.workers.Spec.Selector.MatchLabels)
	require.NotEqual(t, m.set.Spec.Template.Labels, labels, "else they would be counted as replicas")
	require.Equal(t, m.set.Spec.Template.Labels, m.locks.Spec.Selector)
	require.Equal(t, core.ClusterIPNone, m.locks.Spec.ClusterIP)
	require.False(t, m.locks.Spec.PublishNotReadyAddresses)
	port := m.locks.Spec.Ports[0]
	replica, worker := m.set.Spec.Template.Spec.Containers[0], pod.Containers[0]
	require.Equal(t, replica.Image, worker.Image)
	// If the Secret were optional, an update without it would replace working pods by pods that cannot lock.
	token := &core.SecretKeySelector{LocalObjectReference: core.LocalObjectReference{Name: "app-operator"}, Key: "token"}
	for _, c := range []core.Container{replica, worker} {
		require.Contains(t, c.Env, core.EnvVar{Name: "OPERATOR_TOKEN", ValueFrom: &core.EnvVarSource{SecretKeyRef: token}})
	}
	require.Equal(t, fmt.Sprintf("http://%s:%d", m.locks.Name, port.Port), environment(worker)["REPLICAS"])
	require.Equal(t, environment(worker)["REPLICAS"], environment(replica)["REPLICAS"], "for the pods beyond the fifth")
	require.Equal(t, "/live", worker.ReadinessProbe.HTTPGet.Path)
	require.Equal(t, fmt.Sprintf(":%d", port.Port), environment(replica)["CLIENTS"], "without an IP of its own a Service changes no port")
	may := m.wall.Spec.Ingress[1]
	require.Equal(t, labels, may.From[0].PodSelector.MatchLabels)
	require.Equal(t, port.TargetPort, *may.Ports[0].Port)
	require.Equal(t, fmt.Sprintf(":%d", worker.Ports[0].ContainerPort), environment(worker)["HTTP"])
	require.Greater(t, *pod.TerminationGracePeriodSeconds, int64(25), "app.Serve")
}

// environment is what the manifest gives the container; what it takes from elsewhere is
// empty.
func environment(c core.Container) map[string]string {
	env := make(map[string]string)
	for _, e := range c.Env {
		env[e.Name] = e.Value
	}
	return env
}

func freePort(t *testing.T) string {
	_, port, err := net.SplitHostPort(testenv.FreeAddresses(t, 1)[0])
	require.NoError(t, err)
	return port
}

// The example starts with the variables of the manifest and nothing else, and answers
// each probe at its path: one without a quorum fails only its startup probe.
func TestProbesAreAnswered(t *testing.T) {
	m := read(t)
	app := m.set.Spec.Template.Spec.Containers[0]
	binary := filepath.Join(t.TempDir(), "app")
	require.NoError(t, gobuild.Program{Dir: exampleDir, Args: []string{"."}}.Build(binary))
	for what, c := range map[string]struct {
		others string
		ready  int
	}{
		"a majority": {"", http.StatusOK},
		"a minority": {",127.0.0.1:" + freePort(t), http.StatusServiceUnavailable},
	} {
		t.Run(what, func(t *testing.T) {
			env := environment(app)
			raft, web := freePort(t), freePort(t)
			env["QUORUMLOCK_ADDRESS"], env["QUORUMLOCK_LISTEN"] = "127.0.0.1:"+raft, "127.0.0.1:"+raft
			env["QUORUMLOCK_PEERS"], env["QUORUMLOCK_DIR"] = "127.0.0.1:"+raft+c.others, filepath.Join(t.TempDir(), "data")
			env["HTTP"], env["CLIENTS"], env["POD_INDEX"] = "127.0.0.1:"+web, "127.0.0.1:0", "0"
			env["QUORUMLOCK_SECRET"] = strings.Repeat("s", 32)
			program := exec.Command(binary)
			program.Stderr = io.Discard
			for name, value := range env {
				program.Env = append(program.Env, name+"="+value)
			}
			require.NoError(t, program.Start())
			t.Cleanup(func() { _ = program.Process.Kill() })
			status := func(p *core.Probe) int {
				require.Equal(t, "http", p.HTTPGet.Port.StrVal)
				r, err := http.Get("http://127.0.0.1:" + web + p.HTTPGet.Path)
				if err != nil {
					return 0 // not yet
				}
				defer r.Body.Close()
				return r.StatusCode
			}
			await := func(p *core.Probe, want int) {
				t.Helper()
				require.Eventually(t, func() bool { return status(p) == want }, testenv.Patience, 20*time.Millisecond)
			}
			withNode := app.StartupProbe.DeepCopy() // the server answers before the node is open
			withNode.HTTPGet.Path = "/metrics"
			await(withNode, http.StatusOK)
			await(app.StartupProbe, c.ready)
			require.Equal(t, http.StatusOK, status(app.LivenessProbe))
			require.Equal(t, http.StatusOK, status(app.ReadinessProbe))
			require.NoError(t, program.Process.Signal(os.Interrupt))
			_ = program.Wait()
			if c.ready == http.StatusOK {
				require.Zero(t, program.ProcessState.ExitCode(), "it ends cleanly when it is told to")
			}
		})
	}
}
