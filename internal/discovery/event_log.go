package discovery

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// The warnings of an instance that gives up its locks.
const (
	lostQuorum      = "a new cluster replaces the one that has lost its quorum: giving up its locks"
	replacedCluster = "another cluster has replaced this instance's: giving up its locks"
)

// logLossLocked logs what the instance is about to give up for another cluster. The warning is for an instance that may
// hold locks.
func (in *Instance) logLossLocked(now state.Time, warning string, args ...any) {
	switch in.state.Phase() {
	case state.Established:
		in.Log.Warn(warning, args...)
	case state.Resuming:
		why := cmp.Or(rules.ResumeObstacle(in.state, now), "the instances have agreed on a new cluster")
		in.logNotResuming(why, in.state.Crashes == 0 /* wasShutDown */)
	}
}

// logJoining logs that this instance follows the cluster of the instance at address.
func (in *Instance) logJoining(address string) {
	in.Log.Info("joining a cluster", "instance", in.nameOf(address))
}

// logVoterChanges logs each voter that was added or removed. Only the leader does so, which gives the logs of all
// instances together one line for each change.
func (l *leadership) logVoterChanges(before, after *report.Cluster) {
	in := l.in
	oldVoters := before.Voters()
	newVoters := after.Voters()
	for _, m := range before.Members {
		if _, stays := newVoters[m.ID]; !m.Voting || stays {
			continue
		}
		why := "the previous leader or an operator has removed it"
		if l.lastRemoval.ID == m.ID {
			why = l.lastRemoval.Reason
		}
		in.Log.Info("voter removed", "instance", in.NameOfReplica(m.ID), "why", why, "voters", len(newVoters), "replica", m.ID)
	}
	for _, m := range after.Members {
		if _, hadVote := oldVoters[m.ID]; m.Voting && !hadVote {
			in.Log.Info("voter added", "instance", in.nameOf(m.Address), "voters", len(newVoters), "replica", m.ID)
		}
	}
}

// logFailure logs a step that has failed. A step often fails until a new replica has caught up, so only failures that
// persist are logged above Debug.
func (l *leadership) logFailure(s plan.Step, err error) {
	in := l.in
	level, isDue := l.failing.advance(in)
	if !isDue {
		level = slog.LevelDebug
	}
	in.Log.Log(in.Ctx, level, "a change of the members has failed: trying again",
		"replica", s.ID, "address", s.Address, "instance", in.nameOf(s.Address), "err", err)
}

// logNotResuming logs that the replica of the former process is discarded. That can cost the cluster its quorum, unless the
// former process was shut down: the last instance to stop always leaves its replica behind.
func (in *Instance) logNotResuming(why string, wasShutDown bool) {
	level := slog.LevelWarn
	if wasShutDown {
		level = slog.LevelInfo
	}
	in.Log.Log(in.Ctx, level, notResuming, "why", why)
}

// An aloneLog warns once for each period in which the instance is a cluster of one. It may be one side of a split brain.
type aloneLog struct {
	since  time.Duration // the uptime at which the period began
	warned bool
}

func (l *aloneLog) updateLocked(in *Instance) {
	if !in.isAloneLocked() {
		*l = aloneLog{since: in.Uptime()}
		return
	}
	mayStopSoon := in.state.WasShared() && in.Uptime()-l.since < timing.LastInstanceAllowance
	if !l.warned && !mayStopSoon {
		in.Log.Warn(aloneWarning, "address", in.state.Address())
		l.warned = true
	}
}

// A waitLog logs what an instance waits for. It skips short waits, and repeats itself at growing intervals.
type waitLog struct {
	level       slog.Level    // of its first record
	since, next time.Duration // uptimes; since is 0 while the instance does not wait
	repeat      backoff.Exponential
}

func (l *waitLog) update(in *Instance, message, reason string) {
	if reason == "" {
		l.reset()
	} else if level, isDue := l.advance(in); isDue {
		in.Log.Log(in.Ctx, level, message, "health", reason)
	}
}

// reset ends the wait.
func (l *waitLog) reset() { l.since = 0 }

// advance begins or continues the wait. It reports whether a record is due, and at which level.
func (l *waitLog) advance(in *Instance) (level slog.Level, isDue bool) {
	now := in.Uptime()
	if l.since == 0 {
		l.since = now
		l.next = now + in.times.Unreachable
		l.repeat = backoff.Exponential{Min: in.times.MinLogRepeat, Max: timing.MaxLogRepeat}
	}
	if now < l.next {
		return l.level, false
	}
	l.next = now + l.repeat.Next()
	if now-l.since > l.repeat.Min { // longer than a founding takes
		return slog.LevelWarn, true
	}
	return l.level, true
}
