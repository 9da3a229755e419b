package discovery

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// This file resumes the replica of a former process. Package rules decides whether that is allowed.

// maxResumeAttempts is the number of processes that may end soon after a resumption before the directory is suspected.
const maxResumeAttempts = 3

// awaitsProofLocked takes in a report while the instance is resuming, and reports whether it must not adopt the sender's
// cluster yet. That would discard a replica which the sender may not have missed yet.
func (in *Instance) awaitsProofLocked(now state.Time, r *report.Report) bool {
	if rules.EndsResumption(in.state, r) {
		in.giveUpResumingLocked("it was removed, or its cluster replaced")
	}
	in.maybeResumeLocked()
	p := in.state.Resumption()
	if p == nil || !r.Follows(p.Cluster) || !r.HasQuorum() {
		return false
	}
	if p.AdoptAfter == 0 {
		p.AdoptAfter = now.Uptime + in.times.Settle
	}
	return now.Uptime < p.AdoptAfter
}

// maybeResumeLocked reopens the recorded replica if no founding can have granted anything since it ran.
func (in *Instance) maybeResumeLocked() {
	p := in.state.Resumption()
	if p == nil {
		return
	}
	now := in.now()
	if p.ListedAt == 0 && in.state.FindsItself() {
		p.ListedAt = now.Uptime
	}
	if !rules.DecideResumption(in.state, now).Permits() {
		return
	}
	in.Log.Info("resuming the replica of the former process", "replica", p.ID, "gap", p.Gap(now).Round(time.Millisecond))
	in.state.Resume(now)
	in.applyStateLocked()
	var wait time.Duration
	if p.Attempts == maxResumeAttempts {
		// The program may be failing for reasons of its own. It then ends in this wait too, and its record counts no attempts.
		wait = p.RanFor + timing.ReopenMargin
		in.Log.Info("the last processes have ended soon after they opened the replica: waiting before the next attempt", "delay", wait.Round(time.Millisecond))
	}
	in.hostRecordedLocked(p.Replica, wait)
}

// hostRecordedLocked starts a recorded replica of the cluster that the instance follows. The replica opens after the wait.
func (in *Instance) hostRecordedLocked(r *record.Replica, wait time.Duration) {
	in.hostLocked(r.ID, in.reopen(r, wait), func(cfg *ReplicaConfig) { // without Members and Join, an empty directory is an error
		cfg.Engine.Join = false
	})
	in.hosted.resumed = r
	in.hosted.reopening = r
}

// reopen returns the UseFunc of a resumed replica. It counts the attempt in the record, so that a directory that crashes
// its process does not do so for good.
func (in *Instance) reopen(r *record.Replica, wait time.Duration) dir.UseFunc {
	return func(ctx context.Context, f func(path string) error) error {
		if wait > 0 {
			_ = in.writeRecord() // recordLoop reports an error
			in.Sleep(wait, ctx.Done())
		}
		return in.dir.UseRecorded(r)(ctx, func(path string) error {
			in.mu.Lock()
			if h := in.hosted; h != nil && h.reopening == r {
				h.attempts = r.Attempts + 1
			}
			in.mu.Unlock()
			if err := in.writeRecord(); dir.IsVolumeFull(err) { // the file may still name the manifest, which is about to change
				return err
			}
			return f(path)
		})
	}
}

// giveUpResumingLocked ends the resumption, if there is one.
func (in *Instance) giveUpResumingLocked(why string) {
	if in.state.Phase() == state.Resuming {
		in.view.LogNotResuming(why, in.state.Crashes == 0 /* wasShutDown */)
		in.state.GiveUpResuming()
	}
}
