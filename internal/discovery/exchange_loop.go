package discovery

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
)

// exchangeLoop exchanges reports until the instance stops, and founds a cluster when that is due.
func (in *Instance) exchangeLoop() {
	log := status.NewWarningLog(in.Env, &in.times)
	for interval := in.times.Round; in.sleepAtLeast(in.times.MinPause, interval, in.wake); {
		in.mu.Lock()
		in.checkPauseLocked()
		in.maybeResumeLocked()
		for _, address := range in.contacts.targetsLocked() {
			in.contacts.startExchangeLocked(address)
		}
		for _, address := range in.contacts.forgetIdleLocked() {
			delete(in.state.Peers, address)
		}
		in.names.Prune(in.state)
		in.updateLabelLocked()
		in.leadClocksLocked()
		in.maybeFoundLocked()
		in.view.UpdateVoteWaits()
		interval = in.exchangeIntervalLocked()
		warnings := in.view.Warnings()
		in.mu.Unlock()
		in.cfg.OnOutage(warnings.Outage)
		log.Update(warnings)
	}
}

// exchangeIntervalLocked returns the time until the next round of exchanges. During a long wait only the founder and the
// replicas keep the short one, so that many instances do not load the few that could end it.
func (in *Instance) exchangeIntervalLocked() time.Duration {
	isBystander := in.hosted == nil && in.state.List.Has(in.state.Address()) && !rules.IsFounder(in.state, in.now())
	hasWaitedLong := in.state.Quiet(in.now()) > in.times.Settle
	leavesItToOthers := isBystander && hasWaitedLong
	if in.isSteadyLocked() || leavesItToOthers {
		return in.schedule.Until(in.times.Unit)
	}
	return in.times.Round
}

// updateLabelLocked puts the present key of the client into the instance's label.
func (in *Instance) updateLabelLocked() {
	if in.cfg.Client.Keys != nil {
		keys := in.cfg.Client.Keys()
		in.state.Label.Key = keys[len(keys)-1]
	}
}
