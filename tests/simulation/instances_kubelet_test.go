package simulation

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	"github.com/quorumlock/quorumlock/app"
)

// A version is a template of pods. Its behavior is works, or one of the events that deploy a bad version.
type version struct {
	behavior      feature
	lifetime      time.Duration // the longest time after which a process crashes or hangs
	lacksShutdown bool          // SIGTERM kills it
}

const works feature = "works"

// failsAt returns when a process that starts now crashes or hangs.
func (v *version) failsAt(d dice, now moment) moment {
	switch v.behavior {
	case crashes, hangs:
		return now + v.lifetime/2 + d.upTo(v.lifetime/2)
	case crashesTogether:
		return now.Truncate(v.lifetime) + v.lifetime
	}
	return never
}

// A kubePod is a pod of a Deployment.
type kubePod struct {
	*pod
	version     *version
	node        *kubeNode
	readyAt     moment // 0 while it is not ready
	deletedAt   moment
	isForced    bool          // it is removed at once, with its process
	killFor     time.Duration // if set, its process is to be killed, and restarts after that time
	mustCrash   bool          // its process is to be killed, and restarts after the kubelet's backoff
	losesVolume bool          // its next process starts empty
}

// These are from examples/kubernetes/deployment.yaml, and the defaults of the kubelet.
const (
	probePeriod      = 2 * time.Second
	readinessTimeout = 3 * probePeriod
	livenessTimeout  = time.Minute
	preStopSleep     = 5 * time.Second
	terminationGrace = 35 * time.Second
	minBackoff       = 10 * time.Second // from the second restart on
	maxBackoff       = 5 * time.Minute
)

// A kubelet runs the container of one pod. Its directory lasts as long as the pod, as an emptyDir volume does, unless the
// plan has noVolume.
type kubelet struct {
	*controller
	pod  *kubePod
	dice dice

	startAt, failAt, probeAt moment
	liveAt                   moment // of the last successful probe; 0 until the startup probe has passed
	isHung                   bool
	backoff                  time.Duration
}

func (k *kubelet) run() {
	k.startAt = k.now() + k.dice.upTo(2*time.Second) + k.turnOf(k.pod.process, podsStartInTurn)
	for pause(k.ctx, syncPeriod) && !read(k.world, &k.isOver) {
		if k.sync() {
			k.kill()
			k.remove(k.pod)
			return
		}
	}
	k.pod.clock.Thaw()
}

// sync does what is due, and reports whether the pod has terminated.
func (k *kubelet) sync() (hasTerminated bool) {
	p, node, l, now := read(k.world, k.pod), read(k.world, k.pod.node), read(k.world, &k.pod.life), k.now()
	switch {
	case p.isForced:
		return true
	case node.diedAt != 0:
		p.host.Crash()
		k.endProcess(p.pod, byCrash)
	case p.deletedAt != 0 && (l == nil || now >= p.deletedAt+terminationGrace):
		return true
	case p.deletedAt != 0 && now >= p.deletedAt+preStopSleep && !k.isHung:
		k.terminate()
		return true
	case l == nil:
		if now >= k.startAt {
			k.start(node)
		}
	case p.killFor != 0:
		k.kill()
		k.startAt = now + p.killFor
	case now >= k.failAt && p.version.behavior == hangs:
		k.logf("%s hangs", l.Name)
		p.clock.Freeze()
		p.host.Freeze(true)
		k.isHung, k.failAt = true, never
	case p.mustCrash, now >= k.failAt, k.liveAt != 0 && now-k.liveAt > livenessTimeout+terminationGrace:
		k.kill()
		if now-l.Begun > 2*maxBackoff {
			k.backoff = 0
		}
		k.startAt = now + k.backoff + k.dice.upTo(2*time.Second)
		k.backoff = min(max(2*k.backoff, minBackoff), maxBackoff)
	case now >= k.probeAt:
		k.probe(l)
	}
	return false
}

func (k *kubelet) start(node kubeNode) {
	p := k.pod
	k.setReady(p.version.behavior == lacksLibrary)
	if p.version.behavior == lacksLibrary || p.version.behavior == neverStarts {
		k.listAfterDelay(p.pod)
		return
	}
	p.bootID = fmt.Sprint(node.name, "/", node.boots)
	k.note(func() {
		if k.has(noVolume) || p.losesVolume {
			p.dir += "+"
		}
		p.losesVolume = false
	})
	k.startInstance(p.pod)
	k.failAt, k.probeAt, k.liveAt = p.version.failsAt(k.dice, k.now()), k.now()+k.dice.upTo(probePeriod), 0
}

// terminate sends SIGTERM. A bad version may fail during its shutdown.
func (k *kubelet) terminate() {
	if read(k.world, &k.pod.version.lacksShutdown) {
		k.kill()
		return
	}
	defer time.AfterFunc(min(k.failAt-k.now(), terminationGrace-preStopSleep), k.pod.host.Kill).Stop()
	k.endProcess(k.pod.pod, byShutdown)
}

// kill sends SIGKILL.
func (k *kubelet) kill() {
	p := k.pod
	p.host.Kill()
	k.endProcess(p.pod, byCrash)
	p.host.Boot()
	k.isHung = false
	k.note(func() {
		p.readyAt = 0
		p.killFor = 0
		p.mustCrash = false
		k.killedAt = k.now()
	})
}

// probe runs the startup probe until it has passed, and then the one for readiness and liveness.
func (k *kubelet) probe(l *life) {
	handler, response := app.Live(l.node), httptest.NewRecorder()
	if k.liveAt == 0 {
		handler = app.Ready(l.node)
	}
	if !k.isHung {
		if handler.ServeHTTP(response, new(http.Request)); response.Code == http.StatusOK {
			k.liveAt = k.now()
		}
	}
	k.setReady(k.liveAt != 0 && k.now()-k.liveAt < readinessTimeout)
	k.probeAt += probePeriod
}

func (k *kubelet) setReady(isReady bool) {
	k.note(func() {
		if !isReady {
			k.pod.readyAt = 0
		} else if k.pod.readyAt == 0 {
			k.pod.readyAt = k.now()
		}
	})
}
