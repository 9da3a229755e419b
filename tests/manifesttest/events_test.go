//go:build unix

package manifesttest

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	core "k8s.io/api/core/v1"
)

const (
	quickRestart = 2 * time.Second  // a restart within this time costs the other pods no lock
	recoveryTime = 3 * time.Second  // locks return within this time of a restart
	crashAge     = 5 * time.Second  // for how long a process of a crash loop runs
	sessionTTL   = 10 * time.Second // the library's default
	minReadyTime = 15 * time.Second // as in the manifest
	aftermath    = 16 * time.Second // longer than a session or a Lease lasts without renewal
)

// An event is a row of a table in docs/PERFORMANCE.md or bench/README.md. Its function checks the library's goal, and returns what it has measured.
type event struct {
	row  int
	name string
	play func(*deployment) string
}

var (
	overExisting         = event{1, "the manifest is applied over a Deployment without the library", func(d *deployment) string { return d.applyOverExisting(d.manifest()) }}
	afterWrongImage      = event{2, "the manifest is applied after a wrong image", func(d *deployment) string { return d.applyAfterWrongImage(d.manifest()) }}
	goodVersion          = event{3, "a rolling update", (*deployment).goodVersion}
	badVersion           = event{4, "a new version crashes 5 s after each start", (*deployment).badVersion}
	badVersionAndRestart = event{5, "a new version keeps crashing, and a good standby that votes restarts", (*deployment).badVersionAndRestart}
	nonVoterRestarts     = event{6, "the standby restarts, without the vote", func(d *deployment) string { return d.standbyRestarts(false) }}
	voterRestarts        = event{7, "the standby restarts, with the vote", func(d *deployment) string { return d.standbyRestarts(true) }}
	voterKeepsCrashing   = event{8, "the standby has the vote, and keeps crashing: from its second crash on", (*deployment).voterKeepsCrashing}
	nonVoterDies         = event{9, "the standby's machine dies, without the vote", (*deployment).standbyDies}
	voterDies            = event{10, "the standby's machine dies, with the vote", (*deployment).onlyVoterDies}
	deathAndRestart      = event{11, "one standby's machine is dead, and the other restarts", (*deployment).standbyDiesAndOtherRestarts}
	deathAndCrashes      = event{12, "one standby's machine is dead, and both other pods crash for the second time", (*deployment).standbyDiesAndOthersCrash}
	holderRestarts       = event{13, "the singleton's process is killed and restarts", (*deployment).holderRestarts}
	holderDies           = event{14, "the singleton's machine dies", (*deployment).holderDies}
)

// Events share a Deployment, since the start of a pod is what costs most. Only the events about crash loops kill a good pod
// twice, because the kubelet delays the second restart by 10 s.
var sequences = []struct {
	pods    int
	applies bool // whether the first event creates the Deployment
	events  []event
}{
	{2, false, []event{nonVoterRestarts, voterRestarts, goodVersion, voterDies}},
	{2, true, []event{overExisting, holderRestarts, nonVoterDies}},
	{2, true, []event{afterWrongImage, badVersionAndRestart}},
	{3, false, []event{badVersionAndRestart, deathAndRestart}},
	{1, false, []event{badVersion, holderRestarts, goodVersion}},
	{5, false, []event{holderRestarts, goodVersion}},
	{3, false, []event{deathAndCrashes}},
	{2, false, []event{voterKeepsCrashing}},
	{3, false, []event{holderDies}},
}

type result struct {
	event
	pods    int
	columns [2]string
}

// Each event happens to the example, and to the same manifest with client-go's leader election. Each Deployment has its own
// namespace, and they run in parallel, as do the changes of the manifest. In the example, the singleton never runs twice, its
// tokens grow and no planned run repeats.
func TestEventsInKubernetes(t *testing.T) {
	c := connect(t)
	c.kubectl("create", "clusterrole", "leases", "--verb=get,create,update", "--resource=leases")
	c.kubectl("create", "clusterrolebinding", "leases", "--clusterrole=leases", "--group=system:serviceaccounts")
	var namespaces int
	play := func(name string, pods int, image string, f func(*deployment)) {
		namespaces++
		namespace := fmt.Sprint("test-", namespaces)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDeployment(c.inNamespace(t, namespace), pods, image)
			d.createPeersSecret()
			if d.usesLibrary() {
				defer func() { require.NoError(t, d.history().audit()) }()
			}
			f(d)
		})
	}
	for _, change := range manifestChanges {
		play(change.name, change.pods, appImage, change.play)
	}
	var table []*result
	for i, s := range sequences {
		var results []*result
		for _, e := range s.events {
			results = append(results, &result{event: e, pods: s.pods})
		}
		table = append(table, results...)
		for column, image := range []string{appImage, leaseImage} {
			play(fmt.Sprint("sequence ", i, " with ", path.Base(image)), s.pods, image, func(d *deployment) {
				if !s.applies {
					d.start()
				}
				for _, r := range results {
					r.columns[column] = r.play(d)
					d.Logf("%s: %s: %s", time.Now().Format(time.TimeOnly), r.name, r.columns[column])
				}
			})
		}
	}
	t.Cleanup(func() { printTable(table) }) // after the parallel subtests
}

func printTable(table []*result) {
	slices.SortFunc(table, func(a, b *result) int { return cmp.Or(a.pods-b.pods, a.row-b.row) })
	fmt.Println("| Pods | Event | quorumlock | client-go |\n| --- | --- | --- | --- |")
	for _, r := range table {
		fmt.Printf("| %d | %s | %s | %s |\n", r.pods, r.name, cmp.Or(r.columns[0], "no result"), cmp.Or(r.columns[1], "no result"))
	}
}

func (d *deployment) goodVersion() string {
	began := time.Now()
	d.rollingUpdate()
	return d.describePause(began)
}

func (d *deployment) badVersion() string {
	began := time.Now()
	d.withBadVersion(func() {})
	d.requireNoPause(began)
	return d.describePause(began)
}

func (d *deployment) badVersionAndRestart() string {
	standby := d.standby(true)
	began := time.Now()
	d.withBadVersion(func() { d.crash(standby) })
	return d.judgeStandbyRestart(began, standby, d.replicas == 2)
}

// withBadVersion rolls out a version whose pods crash together, and calls meanwhile after their second crash, when the kubelet
// backs off. It undoes the rollout once that has had the time to replace a good pod.
func (d *deployment) withBadVersion(meanwhile func()) {
	d.awaitRollout() // Kubernetes spares only pods that are available
	good, _ := d.pods()
	bad := otherTag(d.image)
	surge := int64(1)
	if d.replicas > 2 {
		surge = int64(d.replicas)
		d.kubectl("patch", "deployment/app", "--patch", `{"spec": {"strategy": {"rollingUpdate": {"maxSurge": "100%"}}}}`)
	}
	crashes, stop := d.crashVersion(bad)
	defer stop()
	d.kubectl("set", "image", "deployment/app", "app="+bad)
	d.await("each new pod has crashed twice", func() bool { return crashes.Load() >= 2*surge })
	meanwhile()
	d.awaitAftermath()
	d.await("each has crashed again", func() bool { return crashes.Load() >= 3*surge })
	d.kubectl("rollout", "undo", "deployment/app")
	d.await("the bad pods are gone", func() bool { pods, _ := d.pods(); return len(pods) == d.replicas })
	stop()
	d.awaitAftermath() // until their sessions expire, the next event could pass the lock to a crashed process
	d.settle()
	d.requireKept(good)
}

func (d *deployment) standbyRestarts(voting bool) string {
	standby := d.standby(voting)
	began := time.Now()
	d.crash(standby)
	d.awaitAftermath()
	d.awaitRestart(standby)
	d.settle()
	return d.judgeStandbyRestart(began, standby, voting)
}

func (d *deployment) standbyDies() string {
	standby := d.standby(false)
	began := time.Now()
	d.loseMachine(standby)
	d.awaitAftermath()
	d.awaitJobsWithout(standby)
	d.requireNoPause(began)
	return d.describePause(began)
}

func (d *deployment) onlyVoterDies() string {
	standby := d.standby(true)
	began := time.Now()
	d.loseMachine(standby)
	d.awaitAftermath()
	if !d.usesLibrary() {
		d.awaitJobsWithout(standby)
		return d.describePause(began)
	}
	_, running := d.history().running()
	require.False(d, running, "the voter may only be cut off, and grant the lock to another")
	deleted := time.Now()
	d.kubectl("delete", "pod", standby.Name, "--force", "--grace-period=0")
	d.settle()
	next, _ := d.history().running()
	return fmt.Sprintf("until %.0f s after the pod is deleted", next.start.Sub(deleted).Seconds())
}

func (d *deployment) standbyDiesAndOtherRestarts() string {
	_, standbys := d.holder()
	if standbys[1].Status.ContainerStatuses[0].RestartCount > 0 {
		slices.Reverse(standbys)
	}
	began := time.Now()
	d.loseMachine(standbys[0])
	d.awaitAftermath()
	d.crash(standbys[1])
	d.awaitAftermath()
	d.awaitJobsWithout(standbys[0])
	return d.judgeRecovery(began, standbys[1])
}

func (d *deployment) holderRestarts() string {
	if d.replicas == 2 {
		d.standby(false) // the harder case: the holder has the only vote
	}
	holder, others := d.holder()
	began := time.Now()
	d.crash(holder)
	d.awaitRestart(holder)
	if d.replicas == 2 && d.usesLibrary() { // or the vote would move during the next event
		d.await("the pod that has not crashed has the vote", func() bool { return votes(others[0]) && !votes(holder) })
	}
	d.settle()
	return d.judgeRecovery(began, holder)
}

func (d *deployment) holderDies() string {
	holder, _ := d.holder()
	began := time.Now()
	d.loseMachine(holder)
	d.awaitJobsWithout(holder)
	if d.usesLibrary() {
		require.Less(d, slices.Max(d.history().pauses(began)), sessionTTL+recoveryTime, "the session expires, at worst after an election")
	}
	return d.describePause(began)
}

// awaitAftermath waits until a fault would have ended the singleton's term. No event tells that it has not.
func (d *deployment) awaitAftermath() { <-time.After(aftermath) }

func (d *deployment) awaitJobsWithout(dead core.Pod) {
	d.Helper()
	d.awaitJobs()
	require.Contains(d, d.lookUp("app-peers"), dead.Status.PodIP, "the dead pod must still be listed")
}

// awaitRestart returns when the next process of a crashed pod has started.
func (d *deployment) awaitRestart(p core.Pod) (start time.Time) {
	d.Helper()
	next := processName(p, p.Status.ContainerStatuses[0].RestartCount+1)
	d.await("the container has restarted", func() bool {
		pods, _ := d.pods()
		start = d.history().starts[next]
		return !start.IsZero() && currentProcessName(pods[p.Name]) == next
	})
	return start
}

// judgeStandbyRestart allows a pause only if the quorum needed the standby, and the kubelet was slow to restart it.
func (d *deployment) judgeStandbyRestart(began time.Time, standby core.Pod, needed bool) string {
	d.Helper()
	if !needed || d.awaitRestart(standby).Sub(d.killed[currentProcessName(standby)]) <= quickRestart {
		d.requireNoPause(began)
	}
	return d.judgeRecovery(began, standby)
}

// judgeRecovery checks that both jobs ran soon after the restart of a pod, and that no run was skipped.
func (d *deployment) judgeRecovery(began time.Time, p core.Pod) string {
	d.Helper()
	pause := d.judgeRestart(began, p)
	require.Empty(d, d.history().skipped(began), "a run may be late, but not skipped")
	return pause
}

// judgeRestart checks that both jobs ran soon after the restart of a pod, and describes the singleton's pause.
func (d *deployment) judgeRestart(began time.Time, p core.Pod) string {
	d.Helper()
	restarted, crashed := d.awaitRestart(p), d.killed[currentProcessName(p)]
	d.Logf("%s was killed at %s, and restarted after %.1f s", p.Name, crashed.Format(time.StampMilli), restarted.Sub(crashed).Seconds())
	h := d.history()
	current, _ := h.running()
	if d.usesLibrary() {
		require.LessOrEqual(d, current.start.Sub(restarted), recoveryTime, "the singleton must run soon after the restart")
		first := slices.IndexFunc(h.runs, func(r run) bool { return r.at.After(restarted) })
		require.GreaterOrEqual(d, first, 0)
		require.LessOrEqual(d, h.runs[first].at.Sub(restarted), recoveryTime, "the scheduled job must run soon after the restart")
	}
	if current.start.Before(restarted) {
		return d.describePause(began)
	}
	return fmt.Sprintf("%s, %.1f s beyond the restart", d.describePause(began), current.start.Sub(restarted).Seconds())
}

func (d *deployment) requireNoPause(since time.Time) {
	d.Helper()
	if h := d.history(); d.usesLibrary() {
		require.Empty(d, h.pauses(since), "the singleton must not pause")
		require.Empty(d, h.skipped(since), "no run may be skipped")
	}
}

// describePause returns the singleton's longest pause since a time. The singleton must be running again.
func (d *deployment) describePause(since time.Time) string {
	pauses := d.history().pauses(since)
	if len(pauses) == 0 {
		return "no pause"
	}
	const unit = 100 * time.Millisecond
	return fmt.Sprintf("%.1f s", cmp.Or(slices.Max(pauses).Round(unit), unit).Seconds())
}
