package quorumlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/internal/replica"
	"github.com/quorumlock/quorumlock/sessions"
)

// Refusals: the cluster answered no.
var (
	// ErrHeld is returned when the lock is held, also by the same session: at once by
	// TryAcquire, and by Acquire when ctx ends while it waits in the queue. The error is a *HeldError,
	// which names the holders.
	ErrHeld = errors.New("quorumlock: lock is held")
	// ErrQueueFull is returned when the wait queue has reached its limit (MaxQueue), or the
	// session its limit of waits (MaxWaits).
	ErrQueueFull = errors.New("quorumlock: wait queue is full")
	// ErrNotHeld is returned by Hold.Err after Release, and by calls about a hold, session
	// or job that does not exist.
	ErrNotHeld = errors.New("quorumlock: not held")
	// ErrMode is returned when the name is in use in another mode, or as a counted lock
	// with another limit. The error is a *ModeError, which names both.
	ErrMode = errors.New("quorumlock: in use in another mode")
	// ErrPermits is returned to a waiter that asked for more permits than the lock has
	// after Admin.Resize.
	ErrPermits = errors.New("quorumlock: the lock has too few permits")
	// ErrNoWaiter is returned by Hold.HandOver when the session does not wait for the lock.
	ErrNoWaiter = errors.New("quorumlock: no such waiter")
	// ErrTooManyJobs is returned by ClaimTick for a new job when the cluster already
	// remembers MaxJobs: see Admin.ForgetJob.
	ErrTooManyJobs = errors.New("quorumlock: too many jobs")
	// ErrTickAhead is returned by ClaimTime when the planned time, or the last claimed one,
	// is more than MaxTickAhead in the future. The error is a *TickError, which says which.
	ErrTickAhead = errors.New("quorumlock: tick is in the future")
)

// Losses: a hold or a session ended.
var (
	// ErrLost is returned when a hold ended although its holder did not release it. The
	// error is a *LostError, which has the cause.
	ErrLost = errors.New("quorumlock: lock lost")
	// ErrSessionExpired is returned when the session was not renewed in time: the cluster
	// ended it, or this process can no longer trust it.
	ErrSessionExpired = errors.New("quorumlock: session expired")
	// ErrSessionClosed is returned after Session.Close.
	ErrSessionClosed = errors.New("quorumlock: session closed")
	// ErrRevoked is returned when an operator forced the hold or the session to end. The
	// error is a *RevokedError, which says who did and why.
	ErrRevoked = errors.New("quorumlock: revoked")
	// ErrMaxHold is returned when the hold has reached its MaxHold.
	ErrMaxHold = errors.New("quorumlock: maximum hold time reached")
)

// Conditions of the cluster or of this process: a retry may succeed.
var (
	// ErrNoQuorum is returned when a majority of the replicas does not answer. A call whose
	// ctx ends before its answer returns an error that matches ctx's error. The error
	// matches ErrNoQuorum as well only if the call had enough time: this replica hears no
	// leader or no majority, or got no answer within an election timeout. In both cases it
	// is unknown whether the call took effect, but it leaves nothing behind: a lock that it
	// took is released, and a request that was not sent yet never is. errors.As finds a
	// *NoQuorumError, which says who cannot be reached, and why. A client finds it once its replica has told it.
	ErrNoQuorum = errors.New("quorumlock: no quorum")
	// ErrBusy is returned at once when the node's send queue is full: one for acquires, one
	// for other calls. Calls whose ctx has ended do not count.
	ErrBusy = errors.New("quorumlock: busy")
	// ErrQuota is returned at once when an acquire would exceed one of Options.Quotas. The
	// error is a *QuotaError, which says which quota, and when to retry.
	ErrQuota = errors.New("quorumlock: quota exceeded")
	// ErrTransfer is returned when the chosen replica did not become leader in time.
	ErrTransfer = errors.New("quorumlock: leadership was not transferred")
	// ErrReplicaAlive is returned by ReplaceReplica when the replica to be replaced was
	// heard a moment ago.
	ErrReplicaAlive = errors.New("quorumlock: replica is alive")
	// ErrMajority is returned for a change of the members that would leave no reachable
	// majority. Nothing was changed.
	ErrMajority = errors.New("quorumlock: no majority would be left")
	// ErrUnfinished is returned when ctx ended before a change of the members was complete.
	// The same call continues it.
	ErrUnfinished = errors.New("quorumlock: membership change is not complete")
	// ErrClosed is returned after Node.Close or Node.Shutdown.
	ErrClosed = raft.ErrClosed
	// ErrRemoved is returned when this replica was removed from the cluster. Its process
	// has lost its locks, and its replica id can never be used again.
	ErrRemoved = raft.ErrRemoved
)

// Mistakes: a retry cannot succeed.
var (
	// ErrInvalid is returned for an invalid argument or option of a call. The error is an
	// *InvalidError, which has the argument, its value and the rule.
	ErrInvalid = errors.New("quorumlock: invalid argument")
	// ErrNotReplica is returned by a client, a node of package remote, for what only a replica can do: the calls of
	// Admin that change members or leaders, write a backup, or end what belongs to others.
	ErrNotReplica = errors.New("quorumlock: only a replica can do this")
	// ErrDenied is returned to a client, a node of package remote, for what the application at the other end does not
	// allow it. The error has the reason that the application gave.
	ErrDenied = errors.New("quorumlock: denied")
	// ErrTakenOver is returned by a client, a node of package remote, once another process has begun with its identity.
	ErrTakenOver = errors.New("quorumlock: another process has taken over this client's identity")
	// ErrNotMember is returned for a replica id that is not in the cluster, or that has no
	// vote where one is needed.
	ErrNotMember = errors.New("quorumlock: no such member")
	// ErrMember is returned for a replica that cannot be added: its id is 0 or belongs to a
	// member with another address; its address is invalid or belongs to another member; or
	// it has a vote already and so cannot replace a dead replica.
	ErrMember = replica.ErrMember
	// ErrUsedReplica is returned for a replica id that was removed. It matches ErrMember.
	ErrUsedReplica = fmt.Errorf("%w: its id was used before", ErrMember)
	// ErrLastVoter is returned for the removal of the last replica with a vote.
	ErrLastVoter = errors.New("quorumlock: last voting replica")
	// ErrOptions is returned by Open for invalid options. The error lists every fault, not
	// just the first.
	ErrOptions = replica.ErrOptions
	// ErrDirectory is returned by Open when Dir belongs to another replica,
	// cluster or host, is in use, or holds damaged data.
	ErrDirectory = replica.ErrDirectory
	// ErrWiped is returned when this replica's directory is new although its peers have
	// seen the replica before. Votes and acknowledged entries are lost with a wiped
	// directory. A replica that forgot them could help to grant one lock twice, so its
	// peers refuse it.
	ErrWiped = replica.ErrWiped
	// ErrMembers is returned when the initial members disagree on the ids in
	// Options.Members, or when these differ from the ones the directory was bootstrapped with. It is also returned
	// when a new initial member finds a running cluster at one of their addresses: the
	// cluster was bootstrapped already.
	ErrMembers = replica.ErrMembers
	// ErrBackup is returned for a file that is no backup, or a truncated or damaged one,
	// and for a backup that cannot be restored into this cluster.
	ErrBackup = errors.New("quorumlock: backup cannot be used")
	// ErrGroups is returned when Options.Groups differs from the number of Raft groups that
	// the cluster was bootstrapped with, and for a group that does not exist.
	ErrGroups = replica.ErrGroups
	// ErrFormat is returned when the log, a snapshot or a backup has a format that this
	// version does not know: a newer version wrote it, or it is damaged.
	ErrFormat = errors.New("quorumlock: unknown or damaged format")
)

// An InvalidError says which argument or option is invalid, and why. It matches ErrInvalid
// with errors.Is, and any *InvalidError with the same What.
type InvalidError struct {
	What  string // "ctx", "name", "names", "fn", or the option: "MaxHold", "Audit.By", ...
	Value string // the given value, quoted and shortened
	Rule  string // what it must be
}

func (e *InvalidError) Error() string {
	return fmt.Sprintf("quorumlock: invalid %s: %s: %s", e.What, e.Value, e.Rule)
}

// Is makes errors.Is find ErrInvalid, and an *InvalidError about the same argument.
func (e *InvalidError) Is(target error) bool {
	other, ok := target.(*InvalidError)
	return target == ErrInvalid || ok && other.What == e.What || e.matchesDeprecated(target)
}

// errNil is for an argument that must not be nil.
func errNil(what string) error {
	return &InvalidError{What: what, Value: "nil", Rule: "must not be nil"}
}

// A NoQuorumError says who was missing when a majority did not answer. It matches ErrNoQuorum.
type NoQuorumError struct{ Health Health }

func (e *NoQuorumError) Error() string { return ErrNoQuorum.Error() + ": " + e.Health.Summary }

// Unwrap makes errors.Is find ErrNoQuorum.
func (e *NoQuorumError) Unwrap() error { return ErrNoQuorum }

// lastOutage is noQuorum as far as it is known already.
func (n *Node) lastOutage() error {
	if whole := n.opts.whole; whole != nil && whole.outage.Load() != nil { // a slot has no owner without a majority
		n = whole
	}
	if outage := n.outage.Load(); outage != nil {
		return outage
	}
	return ErrNoQuorum
}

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
func (e *LostError) Unwrap() []error { return []error{ErrLost, e.Cause} }

// A RevokedError says who forced a hold or a session to end, and why. It matches
// ErrRevoked.
type RevokedError struct{ Audit }

func (e *RevokedError) Error() string {
	return fmt.Sprintf("quorumlock: revoked by %q: %q", e.By, e.Reason)
}

// Unwrap makes errors.Is find ErrRevoked.
func (e *RevokedError) Unwrap() error { return ErrRevoked }

// An Audit says which operator acts on the locks of others, and why. Both fields are
// required: 1 to MaxReasonLen bytes of UTF-8 each, without zero bytes. The holder receives
// both; nothing else reads them.
type Audit struct {
	By     string
	Reason string
}

// auditOf returns what a note of the log says of who acted.
func auditOf(note string) (a Audit, ok bool) {
	a.By, a.Reason, ok = strings.Cut(note, "\x00")
	return a, ok
}

// ctxError joins the library's own error with that of the caller's ctx, so that
// errors.Is finds both.
type ctxError struct {
	err    error
	ctxErr error
}

func (e *ctxError) Error() string   { return e.err.Error() + ": " + e.ctxErr.Error() }
func (e *ctxError) Unwrap() []error { return []error{e.err, e.ctxErr} }

// errorOf returns the error that a cause of the rules stands for.
func errorOf(why lockfsm.Cause) error {
	switch why {
	case lockfsm.CauseHeld:
		return ErrHeld
	case lockfsm.CauseQueueFull:
		return ErrQueueFull
	case lockfsm.CauseMode, lockfsm.CauseLimit:
		return ErrMode
	case lockfsm.CausePermits:
		return ErrPermits
	case lockfsm.CauseGone:
		return ErrNotHeld
	case lockfsm.CauseMaxHold:
		return ErrMaxHold
	case lockfsm.CauseJobs:
		return ErrTooManyJobs
	case lockfsm.CauseNoWaiter:
		return ErrNoWaiter
	case lockfsm.CauseRevoked:
		return ErrRevoked
	case lockfsm.CauseClosed:
		return ErrSessionClosed
	case lockfsm.CauseEnded:
		return link.ErrClaimEnded
	default:
		return ErrSessionExpired
	}
}

// endOf returns the error of a hold, a wait or a session that an effect ends.
func endOf(e *lockfsm.Effect) error {
	if audit, ok := auditOf(e.Note); ok {
		return &RevokedError{audit}
	}
	return errorOf(e.Cause)
}

// causeOf returns a cause and a note of which endOf makes err.
func causeOf(err error) (why lockfsm.Cause, note string) {
	if r := (*RevokedError)(nil); errors.As(err, &r) {
		return lockfsm.CauseRevoked, r.By + "\x00" + r.Reason
	}
	if err != nil {
		for why = lockfsm.CauseHeld; errorOf(why) != err && why < lockfsm.CauseNoWaiter; why++ {
		}
	}
	return why, ""
}

// errOutgrown is why a replica stops at an entry or a snapshot of a higher feature level
// than it speaks.
func errOutgrown(level, speaks byte) error {
	return fmt.Errorf("%w: the cluster has reached feature level %d, and this version supports at most %d: "+
		"upgrade this replica", ErrFormat, level, speaks)
}

// Retryable reports whether the call that returned err may succeed if it is repeated with
// the same arguments, on the same node. It is for loops that retry an acquire, a claim of a
// tick or a change of the members.
//
// It returns true for
//
//   - passing conditions: ErrNoQuorum, ErrBusy, ErrQuota, ErrHeld, ErrQueueFull,
//     ErrTransfer, ErrReplicaAlive, ErrMajority, ErrUnfinished and ErrTickAhead. A
//     *QuotaError says how long to wait;
//   - a lost hold or session: ErrLost, ErrMaxHold, ErrRevoked, ErrSessionExpired and
//     ErrSessionClosed. Node's own methods continue on a new session, but a *Session that
//     has ended stays ended;
//   - a passed deadline: retry with a ctx that has a later one.
//
// It returns false for everything else: nil, a closed or removed node, although that ends
// sessions too, a canceled ctx, an error of the caller's own function, and mistakes such as
// a name that the program uses in two modes (ErrMode), too many jobs (ErrTooManyJobs) or an
// unusable directory.
//
// After an error that matches ErrNoQuorum or a ctx error it is unknown whether the call
// took effect: see ErrNoQuorum. Wait between retries, with jitter.
func Retryable(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	return !slices.ContainsFunc(final, is) && slices.ContainsFunc(passing, is)
}

var (
	// final are errors after which what else an error matches does not count.
	final = []error{ErrClosed, ErrTakenOver, ErrRemoved, ErrWiped, ErrFormat, ErrDirectory, context.Canceled}

	passing = []error{
		ErrNoQuorum, ErrBusy, ErrQuota, ErrHeld, ErrQueueFull,
		ErrTransfer, ErrReplicaAlive, ErrMajority, ErrUnfinished, ErrTickAhead,
		ErrLost, ErrMaxHold, ErrRevoked, ErrSessionExpired, ErrSessionClosed,
		context.DeadlineExceeded,
	}
)

func checkCtx(ctx context.Context) error {
	if ctx == nil {
		return errNil("ctx")
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("quorumlock: ctx had ended before the call: %w", err)
	}
	return nil
}

// errAnew ends the sessions of an incarnation that the cluster has forgotten.
var errAnew = fmt.Errorf("%w: the cluster has forgotten this client", ErrSessionExpired)

// ownerLost is ErrNoQuorum for a lock of the fast tier, whose quorum is the one replica that has it.
type ownerLost struct{}

func (ownerLost) Error() string {
	return "the replica that granted it was lost or cannot be reached, and a fast lock is lost with it: acquire it again, " +
		"or use a name without \"" + FastPrefix + "\" if the lock must outlast a replica"
}

func (ownerLost) Unwrap() error { return ErrNoQuorum }

// A refusal is why a replica does not do what a client asks. The zero refusal is none.
type refusal struct {
	Denied string      `json:",omitempty"` // by the application, and why
	Busy   string      `json:",omitempty"`
	Quota  *QuotaError `json:",omitempty"`
}

func refusalFor(err error) (r refusal) {
	switch {
	case err == nil, errors.As(err, &r.Quota):
		return r
	case errors.Is(err, link.ErrCrowded):
		return refusal{Busy: err.Error()}
	}
	return refusal{Denied: cmp.Or(err.Error(), "no reason given")}
}

func (r *refusal) err() error {
	switch {
	case r.Denied != "":
		return fmt.Errorf("%w: %s", ErrDenied, r.Denied)
	case r.Quota != nil:
		return r.Quota
	case r.Busy != "":
		return fmt.Errorf("%w: %s", ErrBusy, r.Busy)
	}
	return nil
}

var (
	errNotOwner = errors.New("quorumlock: this replica does not own the slot")
	errTokens   = errors.New("quorumlock: one entry of a slot needed more tokens than were reserved")
)

// A ModeError says in which mode a name is in use. It matches ErrMode.
type ModeError struct {
	Name       string
	Mode       Mode // the mode in use
	Limit      int  // the number of permits, if it is in use as a counted lock
	AskedMode  Mode // the mode the caller asked for
	AskedLimit int
}

func (e *ModeError) Error() string {
	kind := func(m Mode, limit int) string {
		if m == ModeCounted {
			return fmt.Sprintf("counted with a limit of %d", limit)
		}
		return m.String()
	}
	return fmt.Sprintf("quorumlock: %q is in use as %s, and was requested as %s",
		e.Name, kind(e.Mode, e.Limit), kind(e.AskedMode, e.AskedLimit))
}

// Unwrap makes errors.Is find ErrMode.
func (e *ModeError) Unwrap() error { return ErrMode }

// A HeldError says who holds a lock that was not granted. It matches ErrHeld with
// errors.Is, and ctx's error too if ctx ended the wait.
type HeldError struct {
	Name    string   // the lock; of several, the first that was not free
	Mode    Mode     // of the holders; zero if there are none
	Holders []Holder // as this replica last saw them
	Limit   int      // of a counted lock: its number of permits
	Taken   int      // of a counted lock: how many permits are taken
	Delayed bool     // a LockDelay keeps the lock from being granted
	Ahead   int      // waiters before this call in the queue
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
	if e.Mode == ModeShared {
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
		if sessions.IsClient(h.Replica) && !isFast(e.Name) { // in a slot, every process is a client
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
		return []error{ErrHeld, e.ctxErr}
	}
	return []error{ErrHeld}
}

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
