package status

import (
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// Warnings has what is wrong at one moment. A text is "" if nothing is.
type Warnings struct {
	// Outage is the reason why the instance has no running cluster.
	Outage string

	notReady  string
	resuming  string
	list      string
	rival     string
	older     string
	clock     string
	shortfall string
	machine   string

	// These fields are for the aloneLog.
	isAlone   bool
	wasShared bool
	address   string
}

// Warnings returns the present warnings.
func (v *View) Warnings() Warnings {
	s := v.State
	w := Warnings{
		notReady:  v.WaitReason(),
		resuming:  v.Explain.Resumption(rules.DecideResumption(s, v.Now())),
		list:      v.listWarning(),
		rival:     v.rivalWarning(),
		older:     v.olderWarning(),
		clock:     v.ClockWarning(),
		shortfall: v.shortfallWarning(),
		machine:   v.machineWarning(),
		isAlone:   v.isAlone(),
		wasShared: s.WasShared(),
		address:   s.Address(),
	}
	if !v.hasLeader() || !s.IsEstablished() || s.Pause.Blocks() {
		w.Outage = w.notReady
	}
	if v.logsOutage { // "nothing can be locked" gives the same reason
		w.notReady = ""
	}
	return w
}

// A WarningLog logs the warnings that last.
type WarningLog struct {
	env *proc.Env

	notReady, resuming, list *WaitLog
	rival, clock, shortfall  *WaitLog
	older                    *WaitLog
	alone                    aloneLog
	machine                  machineLog
}

// NewWarningLog returns a log that has seen no warning.
func NewWarningLog(env *proc.Env, times *timing.Times) *WarningLog {
	return &WarningLog{
		env:       env,
		notReady:  NewWaitLog(env, times, slog.LevelInfo),
		resuming:  NewWaitLog(env, times, slog.LevelInfo),
		list:      NewWaitLog(env, times, slog.LevelInfo),
		rival:     NewWaitLog(env, times, slog.LevelWarn),
		older:     NewWaitLog(env, times, slog.LevelWarn),
		clock:     NewWaitLog(env, times, slog.LevelWarn),
		shortfall: NewWaitLog(env, times, slog.LevelWarn),
	}
}

// Update takes in the latest warnings. It needs no lock on the state.
func (l *WarningLog) Update(w Warnings) {
	l.alone.update(l.env, w)
	l.notReady.Update("not ready", w.notReady)
	l.resuming.Update("the replica of the former process cannot be resumed yet", w.resuming)
	l.list.Update("the discovery list is unusable", w.list)
	l.rival.Update("the discovery list leads to another cluster", w.rival)
	l.older.Update("an instance is refused", w.older)
	l.clock.Update("the clocks of the instances differ", w.clock)
	l.shortfall.Update("the cluster has too few voters", w.shortfall)
	l.machine.update(l.env, w.machine)
}

// An aloneLog warns once for each period in which the instance is a cluster of one. It may be one side of a split brain.
type aloneLog struct {
	since  time.Duration // the uptime at which the period began
	warned bool
}

func (l *aloneLog) update(env *proc.Env, w Warnings) {
	if !w.isAlone {
		*l = aloneLog{since: env.Uptime()}
		return
	}
	mayStopSoon := w.wasShared && env.Uptime()-l.since < timing.LastInstanceAllowance
	if !l.warned && !mayStopSoon {
		env.Log.Warn(aloneWarning, "address", w.address)
		l.warned = true
	}
}
