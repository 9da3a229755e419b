package discovery

import (
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/rules"
)

// exchangeLoop exchanges reports until the instance stops, and founds a cluster when that is due.
func (in *Instance) exchangeLoop() {
	var waiting, resuming, listProblem waitLog
	rival := waitLog{level: slog.LevelWarn}
	clock := waitLog{level: slog.LevelWarn}
	shortfall := waitLog{level: slog.LevelWarn}
	var alone aloneLog
	var machine machineLog
	for interval := in.times.Round; in.sleepAtLeast(in.times.MinPause, interval, in.wake); {
		in.mu.Lock()
		in.checkPauseLocked()
		in.maybeResumeLocked()
		for _, address := range in.targetsLocked() {
			in.startExchangeLocked(address)
		}
		in.forgetContactsLocked()
		in.leadClocksLocked()
		in.maybeFoundLocked()
		in.updateVoteWaitsLocked()
		interval = in.exchangeIntervalLocked()
		reason := in.waitReasonLocked()
		outage := ""
		if !in.hasLeaderLocked() || !in.state.IsEstablished() || in.state.Pause.Blocks() {
			outage = reason
		}
		listWarning := in.listWarningLocked()
		rivalWarning := in.rivalWarningLocked()
		clockWarning := in.clocks.warning(in.state.Address())
		shortfallWarning := in.shortfallWarningLocked()
		machineWarning := in.machineWarningLocked()
		resumeObstacle := rules.ResumeObstacle(in.state, in.now())
		if in.logsOutage { // "nothing can be locked" gives the same reason
			reason = ""
		}
		alone.updateLocked(in)
		in.mu.Unlock()
		in.cfg.OnOutage(outage)
		waiting.update(in, "not ready", reason)
		resuming.update(in, "the replica of the former process cannot be resumed yet", resumeObstacle)
		listProblem.update(in, "the discovery list is unusable", listWarning)
		rival.update(in, "the discovery list leads to another cluster", rivalWarning)
		clock.update(in, "the clocks of the instances differ", clockWarning)
		shortfall.update(in, "the cluster has too few voters", shortfallWarning)
		machine.update(in, machineWarning)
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
