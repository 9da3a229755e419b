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
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"
	core "k8s.io/api/core/v1"

	"github.com/quorumlock/quorumlock/dashboard/api"
)

// betweenRuns waits for the middle of a second. A process that ends between a claim and its run rightly skips the run.
func betweenRuns() {
	const half = time.Second / 2
	<-time.After(time.Until(time.Now().Add(half).Truncate(time.Second).Add(half)))
}

// crash kills the processes of pods together. Each container comes back with the same address and the same /tmp.
func (d *deployment) crash(pods ...core.Pod) {
	d.Helper()
	processes := make(map[string]*os.Process)
	for _, p := range pods {
		processes[currentProcessName(p)] = d.process(p)
	}
	betweenRuns()
	for name, process := range processes {
		d.killed[name] = d.kill(process)
	}
}

// loseMachine freezes a pod and cuts it off, while the name server goes on listing it.
func (d *deployment) loseMachine(p core.Pod) {
	d.Helper()
	process := d.process(p)
	d.Cleanup(func() { _ = process.Kill() })
	betweenRuns()
	require.NoError(d, process.Signal(syscall.SIGSTOP))
	d.killed[currentProcessName(p)] = time.Now()
	d.shell(".", fmt.Sprintf("nsenter --net --target %d ip link set eth0 down", process.Pid))
}

// crashVersion kills each process of an image about 5 s after its start, until stop is called, and counts them.
func (d *deployment) crashVersion(image string) (crashes *atomic.Int64, stop func()) {
	ctx, cancel := context.WithCancel(d.Context())
	crashes, killed := new(atomic.Int64), make(map[string]time.Time)
	var killing sync.WaitGroup
	killing.Go(func() {
		for restarts := make(map[string]int32); ctx.Err() == nil; { // a pod's status may be seconds behind
			h, _ := readHistory(os.DirFS(d.podLogs()), nil) // the audit reports the error
			pods, _ := d.pods()
			victims := make(map[string]*os.Process)
			for _, p := range pods {
				name := processName(p, restarts[p.Name])
				if start, started := h.starts[name]; started && p.Spec.Containers[0].Image == image && time.Since(start) > 3500*time.Millisecond {
					victims[name] = findProcess(p)
					restarts[p.Name]++
				}
			}
			betweenRuns()
			for name, process := range victims {
				if process != nil && process.Kill() == nil { // unless its pod was deleted
					killed[name] = time.Now()
					crashes.Add(1)
				}
			}
		}
	})
	return crashes, func() { cancel(); killing.Wait(); maps.Copy(d.killed, killed) }
}

// votes reports whether the pod's own dashboard shows it as a voter.
func votes(p core.Pod) bool {
	return slices.ContainsFunc(members(p), func(m api.Member) bool { return m.Voting && m.Address == net.JoinHostPort(p.Status.PodIP, "7000") })
}

// standby returns a pod that does not run the singleton, and votes or not. Of two pods, it may have to move the singleton.
func (d *deployment) standby(voting bool) core.Pod {
	d.Helper()
	holder, others := d.holder()
	if !d.usesLibrary() || votes(others[0]) == voting {
		return others[0]
	}
	d.moveSingleton(holder, others[0])
	require.Equal(d, voting, votes(holder))
	return holder
}

// moveSingleton moves the singleton from one of two pods to the other, unless it runs there already.
func (d *deployment) moveSingleton(holder, other core.Pod) {
	d.Helper()
	d.await("the singleton has moved", func() bool {
		current, running := d.history().running()
		if running && current.process == currentProcessName(holder) {
			require.NoError(d, send(http.MethodPost, podURL(holder, "/quorumlock/request-yield"), `{"name": "exporter", "by": "a test", "reason": "the other pod is to run it"}`, operatorToken))
			d.await("the singleton has yielded", func() bool { next, _ := d.history().running(); return next.token != current.token })
		}
		return running && current.process == currentProcessName(other)
	})
}
