package jobs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/node"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// ErrSkipped is the result of a claim that the public ClaimTime reports only as false.
var ErrSkipped = errors.New("it was planned before this cluster began, and an earlier cluster may have run it")

// ClaimTick implements the public method.
func (r *Registry) ClaimTick(ctx context.Context, job string, tick int64) (bool, error) {
	won, _, err := r.evictor.claim(ctx, job, func() (bool, locktype.JobInfo, error) { return r.manager.ClaimTick(ctx, job, tick) })
	return won, err
}

// ClaimTime implements the public method, except that it returns ErrSkipped to every caller of a skipped run.
func (r *Registry) ClaimTime(ctx context.Context, job string, planned time.Time) (bool, error) {
	m := r.manager
	if err := check.Name(job); err != nil { // a TickError would quote the whole name
		return false, err
	}
	if planned.IsZero() {
		return false, check.Invalid("planned", "the zero time", "must be the planned time of the run")
	}
	if now := m.Clock.Now(); planned.Sub(now) > limits.MaxTickAhead {
		return false, &locktype.TickError{Job: job, Planned: planned, Now: now}
	}
	knownCluster, _ := r.core.ClusterStart()
	record, err := r.recordBeforeSkip(ctx, job, planned)
	if err != nil {
		return false, err
	}
	won, last, err := r.ClaimRun(ctx, job, planned)
	now := m.Clock.Now() // other processes may have claimed later runs during the call
	switch {
	case errors.Is(err, ErrSkipped) && r.KnowsEarlierCluster(knownCluster, record):
		r.ReportSkipped(r.Logger(job), job, cron.RunsAt(planned), ErrSkipped)
	case errors.Is(err, ErrSkipped):
		r.ReportUnknown(r.Logger(job), job, cron.RunsAt(planned), ErrSkipped)
	case err == nil && last.Skipped:
		err = skipError(job, planned)
		if r.KnowsEarlierCluster(knownCluster, record) {
			r.showSkip(job, last.ClaimedAt)
		}
	case err == nil && !won && time.UnixMilli(last.Tick).Sub(now) > limits.MaxTickAhead:
		err = &locktype.TickError{Job: job, Planned: planned, Now: now, Last: last}
	}
	return won, err
}

// recordBeforeSkip returns the job's record if the run may precede the cluster, and otherwise the zero value. The claim
// would overwrite the evidence of an earlier cluster.
func (r *Registry) recordBeforeSkip(ctx context.Context, job string, planned time.Time) (record locktype.JobInfo, err error) {
	from, applies := r.core.ClusterStart()
	mayPrecedeCluster := applies && (from.IsZero() || planned.Before(from))
	if !mayPrecedeCluster {
		return record, nil
	}
	if err := check.ContextAndName(ctx, job); err != nil {
		return record, err
	}
	if err := r.core.AwaitClockLead(ctx); err != nil { // its error says why there is no cluster yet
		return record, err
	}
	record, err = r.LastClaim(ctx, job)
	if ctx.Err() == nil { // a process may be allowed to claim but not to read
		return record, nil
	}
	return record, err
}

// RegistersOf lists a job with its marks, at a cost that does not depend on the other jobs.
func (r *Registry) RegistersOf(ctx context.Context, job string) ([]locktype.JobInfo, error) {
	return r.core.Reader().Jobs(protocol.PreferOneJob(ctx), job)
}

// LastClaim returns a job's record, or the zero value if no run has been claimed. The read is linearizable.
func (r *Registry) LastClaim(ctx context.Context, job string) (locktype.JobInfo, error) {
	registers, err := r.RegistersOf(ctx, job)
	if err != nil || len(registers) == 0 || registers[0].Name != job {
		return locktype.JobInfo{}, err
	}
	return registers[0], nil
}

// KnowsEarlierCluster reports whether this process, or a job's record, shows that the cluster has replaced another.
// Otherwise this may be a first deployment. knownCluster is an earlier result of Node.ClusterStart.
func (r *Registry) KnowsEarlierCluster(knownCluster time.Time, record locktype.JobInfo) bool {
	from, _ := r.core.ClusterStart()
	hasChangedCluster := !knownCluster.IsZero() && !knownCluster.Equal(from)
	return r.core.HasSeenSeveralClusters() || hasChangedCluster || record.Restored
}

// ClaimRun claims the run of a job that is planned for the given time. Its results are those of
// session.Manager.ClaimTick, and ErrSkipped for the one caller that has skipped the run.
//
// A cluster of instances may have replaced another without knowing its claims. So no run is claimed before its time, and
// none that was planned before the cluster's start. See docs/design/discovery-takeover.md, "What a new cluster takes over".
func (r *Registry) ClaimRun(ctx context.Context, job string, planned time.Time) (won bool, last locktype.JobInfo, err error) {
	if err := check.ContextAndName(ctx, job); err != nil {
		return false, last, err
	}
	if _, applies := r.core.ClusterStart(); applies {
		if err := r.awaitPlannedTime(ctx, job, planned.Round(0)); err != nil { // the wall clock decides
			return false, last, err
		}
	}
	won, last, err = r.evictor.claim(ctx, job, func() (bool, locktype.JobInfo, error) { return r.manager.ClaimTime(ctx, job, planned) })
	if _, isInstance := r.core.Role().(*node.Instance); won && isInstance { // a remote client's session would count against its quota
		r.manager.PublishOwner()
	}
	// The cluster may have been replaced during the call, so its start is read afterwards.
	if from, _ := r.core.ClusterStart(); won && planned.Before(from) {
		return false, last, skipError(job, planned)
	}
	return won, last, err
}

func skipError(job string, planned time.Time) error {
	return fmt.Errorf("quorumlock: job %q: skipped the run of %s: %w", job, planned.UTC().Format(time.RFC3339Nano), ErrSkipped)
}

// awaitPlannedTime waits until this process's clock, and at an instance most others too, have reached planned. A clock
// that is ahead would otherwise claim a future run, and so block all before it.
func (r *Registry) awaitPlannedTime(ctx context.Context, job string, planned time.Time) error {
	m := r.manager
	if err := r.core.AwaitClockLead(ctx); err != nil {
		return err
	}
	for {
		wait := planned.Sub(m.Clock.Now())
		if wait <= 0 {
			wait = min(wait+max(r.core.ClockLead(), 0), time.Second) // the lead may be corrected
		}
		switch {
		case wait <= 0:
			return nil
		case !m.Sleep(wait, ctx.Done()):
			return m.Err()
		case ctx.Err() != nil:
			return fmt.Errorf("quorumlock: the run of %q cannot be claimed before its time, %v: %w", job, planned, ctx.Err())
		}
	}
}

// ClaimsFrom returns the start of a cluster of instances in Unix milliseconds, and 0 in any other cluster.
func (r *Registry) ClaimsFrom() int64 {
	from, _ := r.core.ClusterStart()
	return max(from.UnixMilli(), 0)
}

// Clock returns the wall clock time in Unix milliseconds, unless most other clocks are known to be behind it.
func (r *Registry) Clock() int64 {
	return r.manager.Clock.Now().Add(-max(r.core.ClockLead(), 0)).UnixMilli()
}

// An unknownJobError matches ErrNotHeld, whose own text speaks of a lock.
type unknownJobError string

func (job unknownJobError) Error() string {
	return fmt.Sprintf("quorumlock: no job named %q is recorded. A job is recorded when its first run is claimed, or when election.Cron is first called for it", string(job))
}

func (unknownJobError) Unwrap() error { return errs.ErrNotHeld }

// ForgetJob deletes the register of a job, and then the marks of election.Cron.
func (r *Registry) ForgetJob(ctx context.Context, job string) error {
	result := r.forgetRegister(ctx, job)
	if errors.Is(result, errs.ErrNotHeld) {
		result = unknownJobError(job)
	}
	if result != nil && !errors.Is(result, errs.ErrNotHeld) || len(job) > cron.MaxName {
		return result
	}
	registers, err := r.core.Reader().Jobs(ctx, job+cronmark.Prefix)
	if err != nil && !errors.Is(err, errs.ErrDenied) { // a client may be allowed to manage only the job's own name
		return err
	}
	for _, name := range cronmark.NamesOf(job, registers) {
		if err := r.forgetRegister(ctx, name); err != nil && !errors.Is(err, errs.ErrNotHeld) {
			return err
		}
		result = nil
	}
	return result
}

func (r *Registry) forgetRegister(ctx context.Context, name string) error {
	return r.manager.GroupOf(name).Call(ctx, name, wire.Command{Op: wire.ForgetJob, Name: name, Extras: &wire.Extras{}})
}
