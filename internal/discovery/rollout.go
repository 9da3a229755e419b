package discovery

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A rollout waits for the probe of a new instance, and a founding waits for silent addresses that only the rollout can
// remove. This file lets the probe pass then. No founding or grant depends on it.

// maxFirstTries bounds the addresses that one round tries for the first time.
const maxFirstTries = 16

// An outcome is what an exchange has shown of an address.
type outcome int

const (
	outcomeUnknown outcome = iota
	outcomeSilent          // no instance there takes part in a founding
	outcomeAnswers
	outcomeMismatch // the process there is configured differently, and may have a quorum
)

// rollout is what an instance learns between its first failed probe and the first that finds it ready. Its times are
// uptimes.
type rollout struct {
	outcomes  map[string]outcome // the latest, by listed address; nil outside that period
	turn      int                // counts the rounds
	passAt    time.Duration      // the end of the wait; 0 until the list names this instance
	holdUntil time.Duration      // the end of the wait since the last sign of a quorum or a mismatch
	stalled   bool               // see message
}

// ProbeRollout takes in whether a probe has found the instance ready. It says why the probe should pass although the
// instance is not, or returns "".
func (in *Instance) ProbeRollout(isReady bool) string {
	in.mu.Lock()
	defer in.mu.Unlock()
	switch {
	case isReady:
		in.rollout = rollout{}
	case in.rollout.outcomes == nil && !proc.IsClosed(in.joined) && !in.cfg.Engine.Join:
		in.rollout.outcomes = make(map[string]outcome)
		in.Go(in.rolloutLoop)
	}
	silent := in.checkRolloutLocked()
	if len(silent) == 0 {
		return ""
	}
	var names []string
	for _, address := range silent {
		names = append(names, in.nameOf(address))
	}
	return "no locks yet: " + health.DescribeSilence(names) + ". There is no sign of a quorum, so this probe passes to let a rollout go on"
}

// rolloutLoop tries the listed addresses until a probe finds the instance ready. It cannot leave that to the founder,
// which may be silent or of an earlier release.
func (in *Instance) rolloutLoop() {
	for isWaiting := true; isWaiting && in.Sleep(in.times.Unit); {
		in.mu.Lock()
		if isWaiting = in.rollout.outcomes != nil; isWaiting && !in.hasLeaderLocked() && in.listProblemLocked() == "" {
			in.tryListedLocked()
		}
		in.checkRolloutLocked()
		in.mu.Unlock()
	}
}

// tryListedLocked tries the addresses that are new, and one other in turn, so that a long wait causes little traffic.
func (in *Instance) tryListedLocked() {
	ro, listed := &in.rollout, in.list.Addresses
	ro.passAt = cmp.Or(ro.passAt, in.Uptime()+in.times.RolloutWait)
	maps.DeleteFunc(ro.outcomes, func(address string, _ outcome) bool { return !in.list.Has(address) })
	own, _ := slices.BinarySearch(listed, in.address) // so that the instances try different addresses
	ro.turn++
	for i, tries := 0, 0; i < len(listed) && tries <= maxFirstTries; i++ {
		if address := listed[(own+ro.turn+i)%len(listed)]; i == 0 || ro.outcomes[address] == outcomeUnknown {
			in.startExchangeLocked(address)
			tries++
		}
	}
}

// checkRolloutLocked updates rollout.stalled. It returns the silent addresses if the probe should pass.
func (in *Instance) checkRolloutLocked() (silent []string) {
	ro, f, now := &in.rollout, &in.following, in.Uptime()
	wasStalled := ro.stalled
	ro.stalled = false
	switch {
	case ro.passAt == 0, now < max(ro.passAt, ro.holdUntil), f.cluster != nil && f.quiet(now) < in.times.RolloutWait:
		return nil
	case in.leaving, in.hostErr != nil, in.listProblemLocked() != "":
		return nil
	}
	for _, address := range in.list.Addresses {
		switch o := ro.outcomes[address]; {
		case address == in.address:
		case o == outcomeMismatch, o == outcomeUnknown && !wasStalled: // the rollout itself adds addresses
			return nil
		case o == outcomeSilent:
			silent = append(silent, address)
		}
	}
	ro.stalled = len(silent) > 0
	return silent
}

// noteDialError takes in why no stream to address could be opened. It may dial again to find out, but only while a
// probe waits for the outcome.
func (in *Instance) noteDialError(ctx context.Context, address string, err error) {
	in.mu.Lock()
	isNeeded := in.needsOutcomeLocked(address)
	in.mu.Unlock()
	t := in.transport.Load()
	if !isNeeded || t == nil {
		return
	}
	isSilent := t.IsSilent(ctx, address, err)
	if ctx.Err() != nil { // an interrupted dial shows nothing
		return
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if isSilent {
		in.noteOutcomeLocked(address, outcomeSilent)
	} else {
		in.noteOutcomeLocked(address, outcomeMismatch)
	}
}

// noteMessage takes in a request or response from address.
func (in *Instance) noteMessage(address string, m *report.Message) {
	in.mu.Lock()
	defer in.mu.Unlock()
	ro, r, now := &in.rollout, m.Report, in.Uptime()
	switch {
	case r == nil || r.Groups != in.cfg.Engine.Groups || r.Address != "" && r.Address != address:
		in.noteOutcomeLocked(address, outcomeMismatch)
		return
	case r.Address == "" || r.Unlisted: // the rollout may be correcting its list
		in.noteOutcomeLocked(address, outcomeSilent)
	default:
		in.noteOutcomeLocked(address, outcomeAnswers)
	}
	switch {
	case r.HasQuorum():
		ro.holdUntil = now + in.times.RolloutWait
	case m.Stalled || r.Cluster != nil && r.Quiet >= in.times.RolloutWait:
		if ro.outcomes != nil && in.list.Has(address) { // the sender has waited already
			ro.passAt = now
		}
	case r.Cluster != nil && r.Uptime-r.Quiet > in.times.Notice: // Quiet also begins anew at each start of a crash loop
		ro.holdUntil = max(ro.holdUntil, now-r.Quiet+in.times.RolloutWait)
	}
}

func (in *Instance) needsOutcomeLocked(address string) bool {
	return in.rollout.outcomes != nil && in.list.Has(address)
}

func (in *Instance) noteOutcomeLocked(address string, o outcome) {
	ro := &in.rollout
	if !in.needsOutcomeLocked(address) {
		return
	}
	if o == outcomeMismatch || ro.outcomes[address] == outcomeMismatch { // that process may only be restarting
		ro.holdUntil = in.Uptime() + in.times.RolloutWait
	}
	ro.outcomes[address] = o
}
