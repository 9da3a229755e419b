package locktype

import (
	"fmt"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// An InvalidError reports an invalid argument or option. With errors.Is it matches ErrInvalid, and any *InvalidError
// with the same What.
type InvalidError struct {
	What  string // "ctx", "name", "names", "fn", or the option: "MaxHold", "Audit.By", ...
	Value string // the given value, quoted and shortened
	Rule  string // the requirement that the value violates
}

func (e *InvalidError) Error() string {
	return fmt.Sprintf("quorumlock: invalid %s: %s: %s", e.What, e.Value, e.Rule)
}

// Is reports whether target is ErrInvalid or an *InvalidError about the same argument.
func (e *InvalidError) Is(target error) bool {
	other, ok := target.(*InvalidError)
	return target == errs.ErrInvalid || ok && other.What == e.What
}

// A NoQuorumError reports which replicas were missing when a quorum did not respond. It matches ErrNoQuorum.
type NoQuorumError struct{ Health Health }

func (e *NoQuorumError) Error() string { return errs.ErrNoQuorum.Error() + ": " + e.Health.Summary }

// Unwrap returns ErrNoQuorum.
func (e *NoQuorumError) Unwrap() error { return errs.ErrNoQuorum }

// A LostError reports which hold was lost, when and why. With errors.Is it matches ErrLost and its cause, which is one
// of:
//
//   - ErrSessionExpired. It also matches ErrNoQuorum if renewals failed until this process's local lease ran out. For
//     a fast-tier (unreplicated) lock, the replica that granted it stands in for the quorum, and the error says
//     whether that replica is unreachable.
//   - ErrSessionClosed, ErrMaxHold or ErrRevoked.
//   - ErrClosed after the node was closed, or the error that stopped the node, such as ErrRemoved.
type LostError struct {
	Name  string        // name of the lock
	Token fencing.Token // fencing token of the lost hold
	Cause error         // reason for the loss
	At    time.Time     // wall clock time at which this process noticed the loss
}

func (e *LostError) Error() string {
	cause := strings.ReplaceAll(e.Cause.Error(), "quorumlock: ", "") // avoid repeating the prefix
	return fmt.Sprintf("quorumlock: lost %q (token %s): %s", e.Name, e.Token, cause)
}

// Unwrap returns ErrLost and the cause.
func (e *LostError) Unwrap() []error { return []error{errs.ErrLost, e.Cause} }

// A RevokedError reports which operator forcibly ended a hold or a session, and why. It matches ErrRevoked.
type RevokedError struct{ Audit }

func (e *RevokedError) Error() string {
	return fmt.Sprintf("quorumlock: revoked by %q: %q", e.By, e.Reason)
}

// Unwrap returns ErrRevoked.
func (e *RevokedError) Unwrap() error { return errs.ErrRevoked }

// A HeldError reports the holders of a lock that was not granted. With errors.Is it matches ErrHeld, and also the
// context's error if the context ended the wait.
//
// If a lock has more than 64 holders, several errors may alias one Holders slice: copy it before sorting or changing
// it. On a client (a node without a replica) and in the fast tier, Holders contains only the first 16 holders, and the
// error for a canceled wait describes the lock as it was when the call joined the queue. Call Node.Describe for its
// current state.
type HeldError struct {
	Name    string     // name of the lock; with several names, the first that was not free
	Mode    queue.Mode // mode of the holders; zero if there are none
	Holders []Holder   // the holders as this replica last saw them
	Limit   int        // total permits of a counted lock (a semaphore)
	Taken   int        // permits in use
	Delayed bool       // a LockDelay keeps the lock from being granted
	Ahead   int        // waiters before this call in the queue
	ctxErr  error      // the context's error, if it ended the wait
}

func (e *HeldError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "quorumlock: %q is ", e.Name)
	switch {
	case len(e.Holders) == 0 && e.Delayed:
		b.WriteString("delayed by a lock delay")
	case len(e.Holders) == 0:
		b.WriteString("reserved for a waiter")
	default:
		b.WriteString("held")
	}
	if e.Mode == queue.Shared {
		b.WriteString(" shared")
	}
	if e.Limit > 0 {
		fmt.Fprintf(&b, ", %d of %d permits", e.Taken, e.Limit)
		if len(e.Holders) > 0 {
			b.WriteString(",")
		}
	}
	for i, h := range e.Holders {
		if i == 3 { // a thousand readers would fill the log
			b.WriteString(" and others")
			break
		}
		if i > 0 {
			b.WriteString(" and")
		}
		kind := ""
		// Say "client" if the holder runs no replica. h.Replica then holds a client number, from a reserved range,
		// instead of a replica ID. Omit the word in the fast tier, where replicas have client numbers too.
		if sessions.IsClient(h.Replica) && !shard.IsFast(e.Name) {
			kind = "client, "
		}
		fmt.Fprintf(&b, " by %q (%ssession %s, token %s, since %s)", h.Owner, kind, h.Session, h.Token,
			h.AcquiredAt.UTC().Format(time.RFC3339))
	}
	if e.Ahead > 0 {
		fmt.Fprintf(&b, ", %d ahead in the queue", e.Ahead)
	}
	if e.ctxErr != nil {
		fmt.Fprintf(&b, ": %v", e.ctxErr)
	}
	return b.String()
}

// Unwrap returns ErrHeld and the context's error, if any.
func (e *HeldError) Unwrap() []error {
	if e.ctxErr != nil {
		return []error{errs.ErrHeld, e.ctxErr}
	}
	return []error{errs.ErrHeld}
}

// init sets errs.HeldWithContext, which lets internal packages copy a HeldError and set its unexported ctxErr.
func init() {
	errs.HeldWithContext = func(held, ctxErr error) error {
		ended := *held.(*HeldError)
		ended.ctxErr = ctxErr
		return &ended
	}
}

// A ModeError reports that a name is in use in a conflicting mode. It matches ErrMode.
type ModeError struct {
	Name       string     // name of the lock
	Mode       queue.Mode // the mode in use
	Limit      int        // the number of permits, if it is in use as a counted lock
	AskedMode  queue.Mode // the mode the caller asked for
	AskedLimit int        // the limit the caller asked for, if AskedMode is counted
}

func (e *ModeError) Error() string {
	kind := func(m queue.Mode, limit int) string {
		if m == queue.Counted {
			return fmt.Sprintf("counted with a limit of %d", limit)
		}
		return m.String()
	}
	return fmt.Sprintf("quorumlock: %q is in use as %s, and was requested as %s",
		e.Name, kind(e.Mode, e.Limit), kind(e.AskedMode, e.AskedLimit))
}

// Unwrap returns ErrMode.
func (e *ModeError) Unwrap() error { return errs.ErrMode }

// A QuotaError reports which of Options.Quotas an acquire would exceed. It matches ErrQuota.
type QuotaError struct {
	Quota Quota  // the exceeded quota
	Bound string // the exceeded bound: QuotaRate, QuotaHolds or QuotaWaiters
	Names int    // number of names in the call that the quota applies to
	// RetryAfter is the time until the rate limit allows the call, if no other call comes first. It is 0 if unknown:
	// for the limits on holds and waiters, and for a call with more names than the quota ever allows at once.
	RetryAfter time.Duration
}

func (e *QuotaError) Error() string {
	var maxNames int
	var limitText string
	switch q := &e.Quota; e.Bound {
	case QuotaRate:
		maxNames, limitText = limits.QuotaBurst(q.Rate, q.Burst), fmt.Sprintf("%v acquires a second", q.Rate)
	case QuotaHolds:
		maxNames, limitText = q.Holds, fmt.Sprintf("%d holds", q.Holds)
	case QuotaWaiters:
		maxNames, limitText = q.Waiters, fmt.Sprintf("%d waiters", q.Waiters)
	}
	text := fmt.Sprintf("%v: %s for %s", errs.ErrQuota, limitText, errs.QuotaScope(e.Quota.Prefix, e.Quota.PerSession))
	switch {
	case e.Names > maxNames:
		return fmt.Sprintf("%s: %d names in one call are never allowed; the limit is %d", text, e.Names, maxNames)
	case e.RetryAfter > 0:
		return fmt.Sprintf("%s: allowed in %v", text, e.RetryAfter)
	}
	return text
}

// Unwrap returns ErrQuota.
func (e *QuotaError) Unwrap() error { return errs.ErrQuota }

// A TickError reports that a scheduled run of a job could not be claimed because a clock is wrong, either in this
// process or in the process that claimed the last tick (run). It matches ErrTickAhead.
type TickError struct {
	Job     string    // name of the job
	Planned time.Time // scheduled time of the run
	Now     time.Time // this process's wall clock
	Last    JobInfo   // the last claimed tick if it is in the future; zero if Planned is in the future
}

func (e *TickError) Error() string {
	now := e.Now.UTC().Format(time.RFC3339)
	planned := e.Planned.UTC().Format(time.RFC3339)
	if e.Last == (JobInfo{}) {
		return fmt.Sprintf("quorumlock: job %q: the run planned for %s is more than %v ahead of this process's clock (%s), so nothing was claimed; "+
			"correct the clock, or claim the run when it is due", e.Job, planned, limits.MaxTickAhead, now)
	}
	return fmt.Sprintf("quorumlock: job %q: the run planned for %s cannot be claimed, because %s has already claimed the run planned for %s. That is %v ahead of "+
		"this process's clock (%s), so one of the two clocks is wrong; correct it, then forget the job (Admin.ForgetJob, quorumlock jobs forget)",
		e.Job, planned, errs.ProcessName(e.Last.Replica), time.UnixMilli(e.Last.Tick).UTC().Format(time.RFC3339),
		e.Last.Ahead(e.Now).Round(time.Second), now)
}

// Unwrap returns ErrTickAhead.
func (e *TickError) Unwrap() error { return errs.ErrTickAhead }
