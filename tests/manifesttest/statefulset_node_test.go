package manifesttest

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// The StatefulSet on one small node without a zone label. The test follows the recipes of docs/PEERS.md as they stand there.
// Through all of it, the singleton never runs twice, its tokens grow and no planned run repeats, unless the backup lacks it.
func TestStatefulSetOnOneNode(t *testing.T) {
	s := statefulSet{connect(t)}
	var stopBegan, stopEnded time.Time
	restore := func() { stopBegan, stopEnded = s.restore() }
	for _, step := range []func(){s.correctFirstStart, s.scaleBeyondFive, s.loseQuorum, s.loseVolume, restore} {
		began := time.Now()
		step()
		s.await("the singleton and the scheduled job run", func() bool {
			h, err := readHistory(os.DirFS(s.podLogs()), nil)
			require.NoError(t, err)
			// The replica of the backup may have stopped first, and then missed the last claims. The manual allows their repetition.
			h.runs = slices.DeleteFunc(h.runs, func(r run) bool { return r.at.After(stopBegan) && r.at.Before(stopEnded) })
			require.NoError(t, h.audit())
			_, running := h.running()
			return running && len(h.runs) > 0 && time.Since(h.runs[len(h.runs)-1].planned) < 2*time.Second
		})
		t.Log("a step took", time.Since(began).Round(time.Second))
	}
}

func (s statefulSet) recipe(heading string) []string {
	s.Helper()
	return s.commands("docs/PEERS.md", heading)
}

// correctFirstStart begins with pods that fit no node. The workers serve meanwhile, although they have never seen a replica.
func (s statefulSet) correctFirstStart() {
	manifest, err := os.ReadFile(exampleDir + "/quorumlock.yaml")
	require.NoError(s, err)
	s.createSecrets()
	s.completeJob("migrate", appLabels) // its pod must affect neither the budget nor the manual's commands
	require.NoError(s, s.try(strings.Replace(string(manifest), "cpu: 100m", "cpu: 1000", 1), "apply", "--validate=strict", "-f", "-"))
	s.await("no pod can be scheduled", func() bool { pods, _ := s.pods(); return unschedulable(pods) == 5 })
	s.await("the workers are ready", func() bool { _, ready := s.podsOf("worker"); return ready == 2 })
	workers, _ := s.podsOf("worker")
	for _, p := range workers {
		require.Equal(s, http.StatusOK, status(p, "worker", "/"))
		require.Equal(s, http.StatusServiceUnavailable, status(p, "worker", "/ready"))
	}

	s.kubectl("apply", "--validate=strict", "-f", exampleDir+"/quorumlock.yaml")
	s.await("the update has corrected the last pod only", func() bool {
		pods, _ := s.pods()
		return status(pods["app-4"], "app", "/live") == http.StatusOK && unschedulable(pods) == 4
	})
	s.shell(".", s.recipe("The first start")[0])
	s.settle()
	s.shell(".", `test -n "$(kubectl get pods --selector job-name=migrate --output name)"`)
	s.requireAuthentication("secret")
	for _, p := range workers {
		s.await("the worker has connected", func() bool { return status(p, "worker", "/ready") == http.StatusOK })
	}
	pods, _ := s.pods()
	for _, host := range []string{"app", "app.default.svc.cluster.local"} {
		require.Equal(s, http.StatusOK, status(pods["app-0"], host, "/quorumlock/"))
	}
	require.Equal(s, http.StatusOK, status(pods["app-0"], "app", "/metrics"))
	s.requireClosedToStrangers(pods["app-0"])
	lockService := "http://" + net.JoinHostPort(pods["app-0"].Status.PodIP, "7100")
	require.ErrorContains(s, send(http.MethodPost, lockService+"/quorumlock.v1.LockService/List", "{}", ""), "the token is missing or wrong")
}

// scaleBeyondFive updates seven pods, of which two are clients. Those do not count in the disruption budget.
func (s statefulSet) scaleBeyondFive() {
	s.kubectl("scale", "statefulset/app", "--replicas=7")
	s.settleAt(7)
	s.kubectl("set", "image", "statefulset/app", "app=registry.example/app:2")
	s.settleAt(7)
	pods, _ := s.pods()
	for _, p := range pods {
		require.Equal(s, "registry.example/app:2", p.Spec.Containers[0].Image)
		require.Zero(s, p.Status.ContainerStatuses[0].RestartCount)
	}
	s.await("a voter is evicted", func() bool { return s.evict("app-0") == nil }) // the budget's status follows the pods'
	require.ErrorContains(s, s.evict("app-1"), "disruption budget")
	s.settleAt(7)
}

// loseQuorum leaves three pods, which no drain may take, and then two, which stay in their Service.
func (s statefulSet) loseQuorum() {
	s.kubectl("scale", "statefulset/app", "--replicas=3")
	s.settleAt(3)
	require.ErrorContains(s, s.evict("app-0"), "disruption budget")

	s.kubectl("scale", "statefulset/app", "--replicas=2")
	s.settleAt(2)
	pods, _ := s.pods()
	for _, p := range pods {
		s.await("the pod has no quorum", func() bool { return status(p, "app", "/ready") == http.StatusServiceUnavailable })
		require.Equal(s, http.StatusOK, status(p, "app", "/"))
	}
	probe, failed := pods["app-0"].Spec.Containers[0].ReadinessProbe, time.Now()
	s.await("the readiness probe has had twice the time to fail", func() bool {
		_, ready := s.pods()
		_, workers := s.podsOf("worker")
		require.Equal(s, []int{2, 2}, []int{ready, workers})
		return time.Since(failed) > 2*time.Duration(probe.PeriodSeconds*probe.FailureThreshold)*time.Second
	})
	s.kubectl("scale", "statefulset/app", "--replicas=5")
	s.settle()
}

// loseVolume checks that the pod is ready only once it votes under a new id.
func (s statefulSet) loseVolume() {
	s.shell(".", s.recipe("A lost volume")[0])
	s.settle()
	pods, _ := s.pods()
	require.True(s, slices.ContainsFunc(members(pods["app-3"]), func(m api.Member) bool {
		return m.Address == "app-3.app-replicas:7000" && m.Voting && m.Replica > 5
	}))
}

// restore loses three volumes, and starts a new cluster from a copy of a surviving one. It returns the time in which the
// old cluster stopped.
func (s statefulSet) restore() (stopBegan, stopEnded time.Time) {
	dir, recipe := s.TempDir(), s.recipe("Restore the StatefulSet")
	pods, _ := s.pods()
	s.shell(repository, fmt.Sprintf(`QUORUMLOCK_URL=%s QUORUMLOCK_HEADER="Authorization: Bearer %s" go run ./cmd/quorumlock backup %s/routine.backup`,
		podURL(pods["app-0"], "/quorumlock/"), operatorToken, dir))
	stopBegan = time.Now()
	s.shell(dir, recipe[0])
	stopEnded = time.Now()
	s.kubectl("delete", "pvc", "data-app-0", "data-app-1", "data-app-2")
	// The volumes are directories of this machine, so cp stands in for kubectl cp.
	s.shell(repository, fmt.Sprintf(`cp -r %[1]s/state/$(kubectl get pvc data-app-4 -o jsonpath={.spec.volumeName})/quorumlock %[2]s/copy
		go run ./cmd/quorumlock backup -dir %[2]s/copy %[2]s/quorumlock.backup`, s.dir, dir))
	s.shell(dir, recipe[1])
	s.settle()
	s.shell(s.podLogs(), `grep -q "backup will be restored" app-*.log`)
	workers, _ := s.podsOf("worker")
	for _, p := range workers {
		s.await("the worker has followed", func() bool { return status(p, "worker", "/ready") == http.StatusOK })
	}
	return stopBegan, stopEnded
}
