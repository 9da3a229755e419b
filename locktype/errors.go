package locktype

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// An InvalidError says which argument or option is invalid, and why. It matches ErrInvalid
// with errors.Is, and any *InvalidError with the same What.
type InvalidError struct {
	What  string // "ctx", "name", "names", "fn", or the option: "MaxHold", "Audit.By", ...
	Value string // the given value, quoted and shortened
	Rule  string // what it must be
}

// deprecatedSentinel returns the error that stood for this mistake before ErrInvalid, or nil.
func (e *InvalidError) deprecatedSentinel() error {
	switch e.What {
	case "ctx":
		return errs.ErrNilContext
	case "name":
		return errs.ErrName
	case "names":
		// Only Value tells these apart: another field would break unkeyed literals of InvalidError.
		if strings.HasSuffix(e.Value, " twice") {
			return errs.ErrNameTwice
		}
		if count, err := strconv.Atoi(strings.TrimSuffix(e.Value, " names")); err == nil && count > wire.MaxNames {
			return errs.ErrTooManyNames
		}
		return errs.ErrName
	case "MaxHold", "MinHold", "LockDelay":
		return errs.ErrDuration
	case "Audit.By", "Audit.Reason":
		return errs.ErrReason
	case "Value":
		return errs.ErrValue
	}
	return nil
}

// matchesDeprecated reports whether target is a deprecated sentinel for this mistake.
func (e *InvalidError) matchesDeprecated(target error) bool {
	return target != nil && errors.Is(e.deprecatedSentinel(), target)
}

func (e *InvalidError) Error() string {
	return fmt.Sprintf("quorumlock: invalid %s: %s: %s", e.What, e.Value, e.Rule)
}

// Is makes errors.Is find ErrInvalid, and an *InvalidError about the same argument.
func (e *InvalidError) Is(target error) bool {
	other, ok := target.(*InvalidError)
	return target == errs.ErrInvalid || ok && other.What == e.What || e.matchesDeprecated(target)
}

// A NoQuorumError says who was missing when a majority did not answer. It matches ErrNoQuorum.
type NoQuorumError struct{ Health Health }

func (e *NoQuorumError) Error() string { return errs.ErrNoQuorum.Error() + ": " + e.Health.Summary }

// Unwrap makes errors.Is find ErrNoQuorum.
func (e *NoQuorumError) Unwrap() error { return errs.ErrNoQuorum }

// A LostError says which hold was lost, when and why. It matches ErrLost with errors.Is,
// and its cause:
//
//   - ErrSessionExpired, and ErrNoQuorum too if the session could not be renewed for so
//     long that this process no longer trusts it. For a lock of the fast tier, the one
//     replica that granted it is the quorum, and the error says if that cannot be reached;
//   - ErrSessionClosed, ErrMaxHold or ErrRevoked;
//   - ErrClosed after the node was closed, or the error that stopped it, such as
//     ErrRemoved.
type LostError struct {
	Name  string        // the lock
	Token fencing.Token // of the lost hold
	Cause error         // why
	At    time.Time     // when this process noticed it, by its wall clock
}

func (e *LostError) Error() string {
	cause := strings.ReplaceAll(e.Cause.Error(), "quorumlock: ", "") // said once is enough
	return fmt.Sprintf("quorumlock: lost %q (token %s): %s", e.Name, e.Token, cause)
}

// Unwrap makes errors.Is find ErrLost and the cause.
func (e *LostError) Unwrap() []error { return []error{errs.ErrLost, e.Cause} }

// A RevokedError says who forced a hold or a session to end, and why. It matches
// ErrRevoked.
type RevokedError struct{ Audit }

func (e *RevokedError) Error() string {
	return fmt.Sprintf("quorumlock: revoked by %q: %q", e.By, e.Reason)
}

// Unwrap makes errors.Is find ErrRevoked.
func (e *RevokedError) Unwrap() error { return errs.ErrRevoked }

// A HeldError says who holds a lock that was not granted. It matches ErrHeld with
// errors.Is, and ctx's error too if ctx ended the wait.
//
// Errors for a lock with more than 64 holders may share Holders: copy it before sorting or
// changing it. On a client and in the fast tier, Holders has only the first 16.
type HeldError struct {
	Name    string     // the lock; of several, the first that was not free
	Mode    queue.Mode // of the holders; zero if there are none
	Holders []Holder   // as this replica last saw them
	Limit   int        // of a counted lock: its number of permits
	Taken   int        // of a counted lock: how many permits are taken
	Delayed bool       // a LockDelay keeps the lock from being granted
	Ahead   int        // waiters before this call in the queue
	ctxErr  error
}

func (e *HeldError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "quorumlock: %q is ", e.Name)
	switch {
	case len(e.Holders) == 0 && e.Delayed:
		b.WriteString("delayed by a lock delay")
	case len(e.Holders) == 0:
		b.WriteString("waited for")
	default:
		b.WriteString("held")
	}
	if e.Mode == queue.Shared {
		b.WriteString(" shared")
	}
	if e.Limit > 0 {
		fmt.Fprintf(&b, ", %d of %d permits,", e.Taken, e.Limit)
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
		if sessions.IsClient(h.Replica) && !shard.IsFast(e.Name) { // in a slot, every process is a client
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

// Unwrap makes errors.Is find ErrHeld and the ctx error.
func (e *HeldError) Unwrap() []error {
	if e.ctxErr != nil {
		return []error{errs.ErrHeld, e.ctxErr}
	}
	return []error{errs.ErrHeld}
}

func init() {
	errs.EndWait = func(held, ctxErr error) error {
		ended := *held.(*HeldError)
		ended.ctxErr = ctxErr
		return &ended
	}
}

// A ModeError says in which mode a name is in use. It matches ErrMode.
type ModeError struct {
	Name       string
	Mode       queue.Mode // the mode in use
	Limit      int        // the number of permits, if it is in use as a counted lock
	AskedMode  queue.Mode // the mode the caller asked for
	AskedLimit int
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

// Unwrap makes errors.Is find ErrMode.
func (e *ModeError) Unwrap() error { return errs.ErrMode }

// A QuotaError says which of Options.Quotas an acquire would exceed. It matches ErrQuota.
type QuotaError struct {
	Quota Quota
	Bound string // the exceeded bound: QuotaRate, QuotaHolds or QuotaWaiters
	Names int    // how many names of the call the quota applies to
	// RetryAfter is how long until the rate allows the call, if no other call comes first.
	// It is 0 if that is unknown: for holds and waits, and for a call with more names than
	// the quota ever allows at once.
	RetryAfter time.Duration
}

func (e *QuotaError) Error() string {
	var most int
	var what string
	switch q := &e.Quota; e.Bound {
	case QuotaRate:
		most, what = limits.QuotaBurst(q.Rate, q.Burst), fmt.Sprintf("%v acquires a second", q.Rate)
	case QuotaHolds:
		most, what = q.Holds, fmt.Sprintf("%d holds", q.Holds)
	case QuotaWaiters:
		most, what = q.Waiters, fmt.Sprintf("%d waiters", q.Waiters)
	}
	text := fmt.Sprintf("%v: %s for %s", errs.ErrQuota, what, errs.QuotaScope(e.Quota.Prefix, e.Quota.PerSession))
	switch {
	case e.Names > most:
		return fmt.Sprintf("%s: %d names in one call are never allowed, at most %d", text, e.Names, most)
	case e.RetryAfter > 0:
		return fmt.Sprintf("%s: allowed in %v", text, e.RetryAfter)
	}
	return text
}

// Unwrap makes errors.Is find ErrQuota.
func (e *QuotaError) Unwrap() error { return errs.ErrQuota }

// A TickError says which time could not be claimed because a clock is wrong: this
// process's, or that of the process that claimed the last tick. It matches ErrTickAhead.
type TickError struct {
	Job     string
	Planned time.Time // the time to be claimed
	Now     time.Time // this process's wall clock
	Last    JobInfo   // the last claim, if that lies in the future; zero if Planned does
}

func (e *TickError) Error() string {
	now := e.Now.UTC().Format(time.RFC3339)
	planned := e.Planned.UTC().Format(time.RFC3339)
	if e.Last == (JobInfo{}) {
		return fmt.Sprintf("quorumlock: job %q: the run planned for %s is more than %v ahead of this process's clock, %s: nothing was claimed; "+
			"set the clock right, or claim a run when its time has come", e.Job, planned, limits.MaxTickAhead, now)
	}
	return fmt.Sprintf("quorumlock: job %q: the run planned for %s cannot be claimed, since %s has claimed that of %s, %v ahead of "+
		"this process's clock, %s: one of the two clocks is wrong; set it right, then forget the job (Admin.ForgetJob, quorumlock jobs forget)",
		e.Job, planned, errs.ProcessName(e.Last.Replica), time.UnixMilli(e.Last.Tick).UTC().Format(time.RFC3339),
		e.Last.Ahead(e.Now).Round(time.Second), now)
}

// Unwrap makes errors.Is find ErrTickAhead.
func (e *TickError) Unwrap() error { return errs.ErrTickAhead }
