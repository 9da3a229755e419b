//go:build unix

package manifesttest

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	core "k8s.io/api/core/v1"
)

const (
	maxVoters = 5
	cacheTime = 30 * time.Second
)

// images.sh and boot.sh provide these. Each also has the tag 2, for updates.
const (
	appImage       = "registry.example/app:1"
	leaseImage     = "registry.example/lease:1"     // the singleton under client-go's leader election
	migratingImage = "registry.example/migrating:1" // takes a lock before it opens its HTTP port, and has a spread
	releasedImage  = "registry.example/released:1"  // the example of lastRelease
)

// lastRelease is the only release whose pods are updated to the working tree.
const lastRelease = "d59d7776"

// The deployment.yaml of these commits stands for a user's own manifest, which lacks some settings of the example.
const (
	unspreadManifest = "afb84e41" // needs no secret, and lets one node get a quorum
	unnamedManifest  = "6691710f" // has neither a cluster name nor the label "quorumlock"
)

// A deployment is deployment.yaml in a cluster.
type deployment struct {
	*cluster
	replicas int                  // the number of pods that it should have
	image    string               // the image that they should have
	killed   map[string]time.Time // when each process that the test killed had ended
}

func newDeployment(c *cluster, replicas int, image string) *deployment {
	return &deployment{cluster: c, replicas: replicas, image: image, killed: make(map[string]time.Time)}
}

// usesLibrary reports whether the pods have voters, tokens and the scheduled job.
func (d *deployment) usesLibrary() bool { return !strings.Contains(d.image, "/lease:") }

// The Deployment in a Kubernetes with one node. Through all scenarios, the singleton never runs twice, its tokens grow and no
// planned run repeats. After each, the singleton and the scheduled job run again.
func TestDeploymentInKubernetes(t *testing.T) {
	d := newDeployment(connect(t), 3, appImage)
	d.createPeersSecret()
	d.kubectl("create", "secret", "generic", "app", "--from-literal=OPERATOR_TOKEN="+operatorToken)
	d.scenario("start", func() { d.kubectl("apply", "--validate=strict", "-f", exampleDir+"/deployment.yaml") })
	d.requireAuthentication("secret")
	holder, _ := d.holder()
	d.requireClosedToStrangers(holder)
	for _, replicas := range []int{1, 12, 2, 0, 5} {
		d.scenario(fmt.Sprint("scale to ", replicas), func() {
			d.replicas = replicas
			d.kubectl("scale", "deployment/app", fmt.Sprint("--replicas=", replicas))
		})
	}
	d.scenario("recreate", d.recreate)
	d.scenario("three voters deleted", func() {
		_, others := d.holder()
		d.loseMajority(others[:3]) // the singleton survives, and must stop by itself
	})
	d.scenario("three voters deleted with cached DNS", func() {
		// An answer that is cached just before the loss stays wrong for the longest time.
		d.startNameServer(cacheTime)
		require.Len(d, d.lookUp("app-peers"), d.replicas)
		holder, others := d.holder()
		stale := d.loseMajority([]core.Pod{holder, others[0], others[1]})
		require.Greater(d, stale, cacheTime/2, "the name server must cache")
	})
	d.scenario("rolling update with cached DNS", d.rollingUpdate)
}

// scenario runs a change as a subtest, waits until the pods have recovered, and audits all that has happened so far. A failure
// ends the test, since each scenario starts from the state that the last one left.
func (d *deployment) scenario(name string, change func()) {
	parent := d.T
	passed := parent.Run(name, func(t *testing.T) {
		d.T = t
		defer func() { d.T = parent }()
		began := time.Now()
		t.Log("begins at", began.Format(time.TimeOnly))
		defer func() { // also if the pods did not recover
			h := d.history()
			t.Logf("the singleton's pauses: %v; so far %d terms and %d runs", h.pauses(began), len(h.terms), len(h.runs))
			require.NoError(t, h.audit())
		}()
		change()
		d.settle()
	})
	if !passed {
		parent.FailNow()
	}
}

func (d *deployment) history() history {
	d.Helper()
	h, err := readHistory(os.DirFS(d.podLogs()), d.killed)
	require.NoError(d, err)
	return h
}

// settle waits until only the wanted pods exist, all are ready and agree on the voters, and both jobs run.
func (d *deployment) settle() {
	d.Helper()
	pods := d.awaitPods()
	if d.replicas == 0 {
		d.await("the singleton has stopped", func() bool { _, running := d.history().running(); return !running })
		return
	}
	if d.usesLibrary() {
		d.await("all pods show the same voters, as many as they should have", func() bool { return agreeOnVoters(pods) })
	}
	d.awaitJobs()
}

// awaitPods waits until only the wanted pods exist and all are ready, and returns them.
func (d *deployment) awaitPods() (pods map[string]core.Pod) {
	d.Helper()
	d.await(fmt.Sprintf("there are just %d pods, ready and with %s", d.replicas, d.image), func() bool {
		var ready int
		pods, ready = d.pods()
		for _, p := range pods {
			d.requireNoCrash(p)
			if p.Spec.Containers[0].Image != d.image {
				return false
			}
		}
		return len(pods) == d.replicas && ready == d.replicas
	})
	return pods
}

func (d *deployment) awaitJobs() {
	d.Helper()
	settled := time.Now()
	d.await("the singleton and the scheduled job run", func() bool {
		h := d.history()
		_, running := h.running()
		return running && (!d.usesLibrary() || len(h.runs) > 0 && h.runs[len(h.runs)-1].planned.After(settled))
	})
	d.holder()
}

// requireNoCrash fails if the pod's container was restarted, unless the test had killed it.
func (d *deployment) requireNoCrash(p core.Pod) {
	d.Helper()
	for _, status := range p.Status.ContainerStatuses {
		for restarts := range status.RestartCount {
			require.Contains(d, d.killed, processName(p, restarts), "a process ended by itself")
		}
	}
}

// requireNoLoss checks that the first cluster still runs, and that no process has lost a lock.
func (c *cluster) requireNoLoss() {
	c.Helper()
	for _, message := range []string{"session lost", "lock lost", "leadership lost", "session lease expired", "a new cluster replaces"} {
		require.Zero(c, c.logged(`"msg":"`+message), message)
	}
}

// agreeOnVoters reports whether each pod's dashboard shows the same voters: one, three or five, as the pods allow.
func agreeOnVoters(pods map[string]core.Pod) bool {
	exists := make(map[string]bool)
	for _, p := range pods {
		exists[net.JoinHostPort(p.Status.PodIP, "7000")] = true
	}
	var agreed map[uint64]string
	for _, p := range pods {
		voters := make(map[uint64]string)
		for _, m := range members(p) {
			if !exists[m.Address] || m.Reachable != nil && !*m.Reachable {
				return false // the membership is still changing
			}
			if m.Voting {
				voters[m.Replica] = m.Address
			}
		}
		if len(voters) != min(len(pods)-1+len(pods)%2, maxVoters) || agreed != nil && !maps.Equal(agreed, voters) {
			return false
		}
		agreed = voters
	}
	return true
}

// holder returns the pod that runs the singleton, and the others.
func (d *deployment) holder() (holder core.Pod, others []core.Pod) {
	d.Helper()
	current, running := d.history().running()
	require.True(d, running, "the singleton must run")
	pods, _ := d.pods()
	for _, p := range pods {
		if currentProcessName(p) == current.process {
			holder = p
		} else {
			others = append(others, p)
		}
	}
	require.NotEmpty(d, holder.Name, "the singleton last ran in %s, which is gone", current.process)
	return holder, others
}

// update gives the pods the other of the two images, and waits until they have settled.
func (d *deployment) update() {
	d.Helper()
	d.image = otherTag(d.image)
	d.kubectl("set", "image", "deployment/app", "app="+d.image)
	d.settle()
}

func otherTag(image string) string { return strings.NewReplacer(":1", ":2", ":2", ":1").Replace(image) }

func (d *deployment) rollingUpdate() {
	began, stop := time.Now(), d.sendRequests()
	d.update()
	require.NoError(d, stop(), "an update must fail no request")
	pauses := d.history().pauses(began)
	require.NotEmpty(d, pauses, "the singleton must have left its old pod")
	if d.usesLibrary() {
		require.LessOrEqual(d, len(pauses), 2, "the singleton moves at most twice")
		require.Less(d, slices.Max(pauses), time.Second, "the singleton pauses for under a second")
	}
}

// sendRequests keeps sending requests to the ready pods until stop is called, which returns the first failure. Like a node's
// proxy, it learns of a change only after a moment.
func (d *deployment) sendRequests() (stop func() error) {
	ctx, cancel := context.WithCancel(d.Context())
	var requests errgroup.Group
	requests.Go(func() error {
		for tick := time.Tick(100 * time.Millisecond); ctx.Err() == nil; {
			pods, _ := d.pods()
			for refresh := time.Now().Add(time.Second); time.Now().Before(refresh); <-tick {
				for _, p := range pods {
					if isReady(p) && status(p, "app", "/") != http.StatusOK {
						return fmt.Errorf("a request to %s failed", p.Name)
					}
				}
			}
		}
		return nil
	})
	return func() error { cancel(); return requests.Wait() }
}

func (d *deployment) recreate() {
	d.kubectl("patch", "deployment/app", "--patch", `{"spec": {"strategy": {"type": "Recreate", "rollingUpdate": null}}}`)
	d.update()
	d.kubectl("patch", "deployment/app", "--patch", `{"spec": {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0}}}}`)
}

// loseMajority deletes three of the five pods, which all vote, and waits for the singleton's next term. It returns for how
// long the name server still listed one of them.
func (d *deployment) loseMajority(victims []core.Pod) (stale time.Duration) {
	require.Equal(d, maxVoters, d.replicas)
	var processes []*os.Process
	deletion := []string{"delete", "pod", "--force", "--grace-period=0"}
	for _, p := range victims {
		processes = append(processes, d.process(p))
		deletion = append(deletion, p.Name)
	}
	// Even a forced deletion begins with SIGTERM, on which the voters would hand over.
	for _, process := range processes {
		require.NoError(d, process.Signal(syscall.SIGSTOP))
	}
	lost := time.Now()
	d.kubectl(deletion...)
	for i, process := range processes {
		d.killed[currentProcessName(victims[i])] = d.kill(process)
	}

	d.await("the name server lists none of the deleted pods", func() bool {
		listed := d.lookUp("app-peers")
		return len(listed) > 0 && !slices.ContainsFunc(victims, func(p core.Pod) bool { return slices.Contains(listed, p.Status.PodIP) })
	})
	unlisted := time.Now()
	var next term
	d.await("the singleton runs again", func() bool {
		var running bool
		next, running = d.history().running()
		return running && next.start.After(lost)
	})
	d.Logf("the list changed %.1f s after the loss, and locks returned %.1f s after that (goal: 95 s)",
		unlisted.Sub(lost).Seconds(), next.start.Sub(unlisted).Seconds())
	return unlisted.Sub(lost)
}
