package simulation

import (
	"bytes"
	"runtime/debug"
	"slices"
	"sync"
	"time"
)

// These faults are aimed at the few milliseconds in which a process claims an operator's request.
const (
	cutInClaim      feature = "cut in a claim"
	shutdownInClaim feature = "shutdown in a claim" // the claim then fails while the job's lock is still valid
)

var claimFaults = []feature{cutInClaim, shutdownInClaim}

const claimOfRequest step = "a process is about to claim a request"

// watchForClaim is for each call of a job's schedule. That is the only code of the program that runs between the read of the
// job's record and the claim of a request. If the library renames its function, the test reports that it lacks these faults.
func (w *fleet) watchForClaim(l *life, j *CronJob) {
	t := w.trap.Load()
	if t == nil || t.step != claimOfRequest || j.IsNotAwaited { // a shutdown does not end the context of such a job
		return
	}
	// For a missed time, the process reads the history first, and the fault would meet that read.
	if isForNow(read(w.world, &j.Requests)) && bytes.Contains(debug.Stack(), []byte("election.newRequestedRun")) {
		w.note(func() { w.claimant = l.process })
		w.onStep(claimOfRequest)
	}
}

// isForNow reports whether all requests with the latest number are for a run now.
func isForNow(requests []*RunRequest) bool {
	return !slices.ContainsFunc(requests, func(r *RunRequest) bool { return r.Number == requests[len(requests)-1].Number && r.Planned != 0 })
}

// interruptClaim waits until a process is about to claim a request, and then plays one of claimFaults.
func (w *fleet) interruptClaim(e Event, d dice) {
	if !w.awaitStep(claimOfRequest, 2*w.TTL) {
		return
	}
	defer w.finish(w.begin(cut, "", string(e.Kind)), 0)
	pods := w.running(d)
	claimant, _ := split(pods, func(p *pod) bool { return p.process == read(w.world, &w.claimant) })
	if e.Kind == cutInClaim {
		pause(w.ctx, d.upTo(pick(d, time.Microsecond, 20*time.Millisecond)))
		inParallel(d, pick(d, claimant, w.leaderOf(pods), pods), func(d dice, p *pod) { w.cutOff(d, []*pod{p}, e.For) })
		return
	}
	var cutting sync.WaitGroup
	own := d.fork()
	// The cut outlasts the claim and its connection. The process is back before its lease ends.
	cutting.Go(func() { w.cutOff(own, claimant, 4*w.Election) })
	pause(w.ctx, w.Election/10) // a process that is already stopping would send no claim
	for _, p := range w.take(claimant, 1) {
		w.stopInstance(d, p, byShutdown)
		w.startInstance(p)
		w.giveBack(p)
	}
	cutting.Wait()
}
