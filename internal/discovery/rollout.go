package discovery

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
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

// rollout is what an instance learns between its first failed probe and the first that finds it ready. Instance.mu guards
// it, and its times are uptimes.
type rollout struct {
	times  *timing.Times
	list   *list.List
	groups int // Options.Groups

	outcomes  map[string]outcome // the latest, by listed address; nil outside that period
	turn      int                // counts the rounds
	passAt    time.Duration      // the end of the wait; 0 until the list names this instance
	holdUntil time.Duration      // the end of the wait since the last sign of a quorum or a mismatch
	stalled   bool               // see exchange.Message
}

func (ro *rollout) start() { ro.outcomes = make(map[string]outcome) }

func (ro *rollout) stop() { *ro = rollout{times: ro.times, list: ro.list, groups: ro.groups} }

func (ro *rollout) isActive() bool { return ro.outcomes != nil }

// nextTargets returns the addresses that are new, and one other in turn, so that a long wait causes little traffic.
func (ro *rollout) nextTargets(ownAddress string, now time.Duration) (targets []string) {
	ro.passAt = cmp.Or(ro.passAt, now+ro.times.RolloutWait)
	maps.DeleteFunc(ro.outcomes, func(address string, _ outcome) bool { return !ro.list.Has(address) })
	ro.turn++

	listed := ro.list.Addresses
	own, _ := slices.BinarySearch(listed, ownAddress) // so that the instances try different addresses
	for i := 0; i < len(listed) && len(targets) <= maxFirstTries; i++ {
		address := listed[(own+ro.turn+i)%len(listed)]
		if i == 0 || ro.outcomes[address] == outcomeUnknown {
			targets = append(targets, address)
		}
	}
	return targets
}

// silentAddresses returns the silent addresses, if nothing else has blocked a founding for long enough.
func (ro *rollout) silentAddresses(ownAddress string, now time.Duration) (silent []string) {
	if ro.passAt == 0 || now < max(ro.passAt, ro.holdUntil) {
		return nil
	}
	for _, address := range ro.list.Addresses {
		switch o := ro.outcomes[address]; {
		case address == ownAddress:
		case o == outcomeMismatch:
			return nil
		case o == outcomeUnknown && !ro.stalled: // once the probe passes, the rollout itself adds addresses
			return nil
		case o == outcomeSilent:
			silent = append(silent, address)
		}
	}
	return silent
}

// noteMessage takes in a request or response from address.
func (ro *rollout) noteMessage(address string, m *exchange.Message, now time.Duration) {
	r := m.Report
	hasOtherAddress := r != nil && r.Address != "" && r.Address != address
	switch {
	case r == nil || r.Groups != ro.groups || hasOtherAddress:
		ro.noteOutcome(address, outcomeMismatch, now)
		return
	case r.Address == "" || r.Unlisted: // the rollout may be correcting its list
		ro.noteOutcome(address, outcomeSilent, now)
	default:
		ro.noteOutcome(address, outcomeAnswers, now)
	}

	wait := ro.times.RolloutWait
	lostQuorumLongAgo := r.Cluster != nil && r.Quiet >= wait
	hadQuorum := r.Cluster != nil && r.Uptime-r.Quiet > ro.times.Notice // Quiet also begins anew at each start of a crash loop
	switch {
	case r.HasQuorum():
		ro.holdUntil = now + wait
	case m.Stalled || lostQuorumLongAgo: // the sender has waited already
		if ro.needsOutcome(address) {
			ro.passAt = now
		}
	case hadQuorum:
		ro.holdUntil = max(ro.holdUntil, now-r.Quiet+wait)
	}
}

func (ro *rollout) needsOutcome(address string) bool { return ro.isActive() && ro.list.Has(address) }

// probed implements status.Config.Probed.
func (ro *rollout) probed(address string) (isProbed, isMismatch bool) {
	return ro.needsOutcome(address), ro.outcomes[address] == outcomeMismatch
}

func (ro *rollout) noteOutcome(address string, o outcome, now time.Duration) {
	if !ro.needsOutcome(address) {
		return
	}
	if o == outcomeMismatch || ro.outcomes[address] == outcomeMismatch { // that process may only be restarting
		ro.holdUntil = now + ro.times.RolloutWait
	}
	ro.outcomes[address] = o
}

// ProbeRollout takes in whether a probe has found the instance ready. It says why the probe should pass although the
// instance is not, or returns "".
func (in *Instance) ProbeRollout(isReady bool) string {
	in.mu.Lock()
	defer in.mu.Unlock()
	switch {
	case isReady:
		in.rollout.stop()
	case !in.rollout.isActive() && !proc.IsClosed(in.joined) && !in.cfg.Engine.Join:
		in.rollout.start()
		in.Go(in.rolloutLoop)
	}
	silent := in.checkRolloutLocked()
	if len(silent) == 0 {
		return ""
	}
	var names []string
	for _, address := range silent {
		names = append(names, in.names.Of(address))
	}
	return "no locks yet: " + health.DescribeSilence(names) + ". There is no sign of a quorum, so this probe passes to let a rollout go on"
}

// rolloutLoop tries the listed addresses until a probe finds the instance ready. It cannot leave that to the founder,
// which may be silent.
func (in *Instance) rolloutLoop() {
	for isActive := true; isActive && in.Sleep(in.times.Unit); {
		in.mu.Lock()
		isActive = in.rollout.isActive()
		if isActive && !in.hasLeaderLocked() && in.state.FindsItself() {
			for _, address := range in.rollout.nextTargets(in.state.Address(), in.Uptime()) {
				in.contacts.startExchangeLocked(address)
			}
		}
		in.checkRolloutLocked()
		in.mu.Unlock()
	}
}

// checkRolloutLocked updates rollout.stalled. It returns the silent addresses if the probe should pass.
func (in *Instance) checkRolloutLocked() (silent []string) {
	now := in.now()
	mayHaveQuorum := in.state.Cluster() != nil && in.state.Quiet(now) < in.times.RolloutWait
	hasOwnProblem := in.state.Leaving || in.state.HostErr != nil || !in.state.FindsItself()
	if !mayHaveQuorum && !hasOwnProblem {
		silent = in.rollout.silentAddresses(in.state.Address(), now.Uptime)
	}
	in.rollout.stalled = len(silent) > 0
	return silent
}

// noteDialError takes in why no stream to address could be opened. It may dial again to find out, but only while a
// probe waits for the outcome.
func (in *Instance) noteDialError(ctx context.Context, address string, err error) {
	in.mu.Lock()
	isNeeded := in.rollout.needsOutcome(address)
	in.mu.Unlock()
	t := in.contacts.transport.Load()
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
		in.rollout.noteOutcome(address, outcomeSilent, in.Uptime())
	} else {
		in.rollout.noteOutcome(address, outcomeMismatch, in.Uptime())
	}
}

// noteMessage passes a request or response from address to the probe.
func (in *Instance) noteMessage(address string, m *exchange.Message) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.rollout.noteMessage(address, m, in.Uptime())
}
