package election

import (
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/elections"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/spread"
)

var errKeysFailHere = errors.New(`see "function failed" in its log, and repair or replace it. It tries one key every few minutes, and gets a share again once that works`)

// A spreadReporter tells the other members and the operator how a member is doing.
type spreadReporter struct {
	*spreadCall
	membership *membership
	keys       *keySet
	loads      *loadReport

	counted    quorumlock.SpreadStats // this member's part of the node's statistics
	state      spread.State           // of the last report
	text       string                 // the last report
	leading    int                    // as last logged
	reportedAt time.Time

	failingWarning standingWarning
	outsideWarning standingWarning
	resumeRollout  func() // nil unless the member holds up a rolling update
}

// report updates the statistics, and publishes and logs what has changed. It returns when to call it again.
func (r *spreadReporter) report(local spread.Local, plan *spread.Plan, now time.Time) (next time.Time) {
	leading := r.keys.leading()
	records, deadlyKey := r.keys.trials.summary()
	r.count(quorumlock.SpreadStats{
		Keys: local.List.Len(), Leading: leading, Failing: r.keys.failures.count(), Leaderless: plan.Leaderless.Count, DeadlyKey: deadlyKey,
	})
	if due := r.reportedAt.Add(spread.ReportInterval); local.State == r.state && now.Before(due) {
		return due
	}
	r.warn(local.State, plan.HeldOutside)
	failing := r.keys.failures.sample()
	load, next := r.loads.update(local, now)
	text := spread.Report{
		State:          local.State,
		Keys:           local.List.Len(),
		Failing:        failing.Count,
		FailingKeys:    failing.First,
		Leaderless:     plan.Leaderless.Count,
		LeaderlessKeys: plan.Leaderless.First,
		ListFailing:    local.ListFailing,
		IsInCrashLoop:  local.State == spread.Restarted && door.Core(r.node).CrashesInARow() > 1,
		IsCrowded:      r.isCrowded(plan.Accepting),
		Records:        records,
		Load:           load,
	}.Encode()
	if text == r.text && leading == r.leading {
		return next
	}
	if leading != r.leading {
		r.log.Info("the keys of this process have changed", "running", leading, "listed", local.List.Len())
	}
	r.membership.publish(text)
	r.state = local.State
	r.text = text
	r.leading = leading
	r.reportedAt = now
	return next
}

// count puts this member's figures into the node's statistics. A node may have several members with one prefix.
func (r *spreadReporter) count(own quorumlock.SpreadStats) {
	r.updateStats(func(s *quorumlock.SpreadStats) {
		s.Keys = own.Keys
		s.Leaderless = own.Leaderless
		s.Leading += own.Leading - r.counted.Leading
		s.Failing += own.Failing - r.counted.Failing
		if own.DeadlyKey != "" || s.DeadlyKey == r.counted.DeadlyKey {
			s.DeadlyKey = own.DeadlyKey
		}
	})
	r.counted = own
}

// isCrowded reports whether this process runs more than one and a half shares of the keys of all its spreads, and one key.
func (r *spreadReporter) isCrowded(members int) bool {
	var spreads, listed, held int
	for s := range door.Elections(r.node).Spreads.Values() {
		spreads++
		listed += s.Keys
		held += s.Leading
	}
	return spreads > 1 && 2*(held-1)*members > 3*listed
}

func (r *spreadReporter) warn(state spread.State, heldOutside spread.Sample) {
	var failingErr, outsideErr error
	if state == spread.Failing {
		failingErr = errKeysFailHere
	}
	r.failingWarning.set(r.spreadCall, "keys fail in this process but work in others, so it has given them up", failingErr)
	if heldOutside.Count > 0 {
		outsideErr = fmt.Errorf("%d in all, and the first is %s. `quorumlock lock` shows its holder", heldOutside.Count, check.Quote(r.prefix+heldOutside.First[0]))
	}
	r.outsideWarning.set(r.spreadCall, "keys cannot run, because something outside the spread holds their locks", outsideErr)
}

// holdRollout makes app.Ready fail, or lets it pass again.
func (r *spreadReporter) holdRollout(mustWait bool) {
	switch {
	case mustWait && r.resumeRollout == nil:
		reason := fmt.Sprintf("spread %s has never got its list of keys in this process, although other processes may get it. The log has any error", check.Quote(r.prefix))
		r.resumeRollout = door.Elections(r.node).HoldRollout(reason)
	case !mustWait && r.resumeRollout != nil:
		r.resumeRollout()
		r.resumeRollout = nil
	}
}

// close removes the member's warnings.
func (r *spreadReporter) close() {
	r.failingWarning.clear()
	r.outsideWarning.clear()
	r.holdRollout(false)
}

// A standingWarning is a warning in the node's Status that is also logged, but only when it changes.
type standingWarning struct {
	text   string
	remove func()
}

// set replaces the warning, or removes it if err is nil.
func (w *standingWarning) set(call *spreadCall, problem string, err error) {
	if err == nil {
		w.clear()
		return
	}
	text := fmt.Sprintf("spread %s: %s: %s", check.Quote(call.prefix), problem, elections.ShortErrorText(err))
	if text == w.text {
		return
	}
	w.clear()
	withStack(call.log, err).Warn(problem, "err", err)
	w.text = text
	w.remove = door.Elections(call.node).AddWarning(text)
}

func (w *standingWarning) clear() {
	if w.remove != nil {
		w.remove()
	}
	*w = standingWarning{}
}
