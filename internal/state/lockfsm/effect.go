package lockfsm

import (
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// An Effect describes one result of applying an entry. The state machine only emits effects, and the node acts on them.
// Every replica sees every effect in log order, and handles those that concern its own process.
type Effect struct {
	Kind       Kind          // what happened; the field comments name the kinds that use a field
	Session    sessions.ID   // the session concerned, or just its process if Seq is 0; for a client, Replica is the client number
	RequestSeq uint64        // request number within the process; CallCompleted: call number
	Name       string        // lock name; tickClaimed, jobForgotten: job name; diskBound: disk ID in hex
	Token      fencing.Token // fencing token of the hold
	N          uint64        // a number whose meaning depends on Kind
	Cause      Cause         // why a command was rejected, or why a hold, wait or session ended
	Mode       queue.Mode    // Granted, ValuePublished
	Plain      bool          // Granted: an exclusive hold on one name, without options
	Timer      timerKind     // TimerStarted, TimerStopped
	Note       string        // Lost, Ended, YieldRequested: who forced the action and why, separated by a zero byte
}

// NoCause is the Cause of a success, or of an ordinary release.
const NoCause Cause = 0

// Named values for the fields of an Effect.
const (
	noAuditNote     = "" // no operator forced the action
	wasQueuedMarker = 1  // N of a Refused effect whose request had been waiting
)

// A Kind is the type of an Effect. N refers to Effect.N. A batch is a numbered log entry with the commands of one
// process. A call is a command, other than an acquire or a release, whose proposer waits for a result. The lock service
// is the API for programs in other languages. All its commands are calls, even its acquires.
//
// When a server forwards a Renewed effect to a client, it may put the maximum lease, in milliseconds, in the otherwise
// unused RequestSeq.
type Kind uint8

const (
	Renewed            Kind = iota + 1 // renewal N of a process was applied
	BatchApplied                       // batch N of a process was applied, or skipped if Cause is set
	Booted                             // an incarnation (one run, numbered by Epoch) of a process started, or was rejected if Cause is set
	Opened                             // a session was opened
	Ended                              // a session ended, along with its holds and waits
	Granted                            // a request was granted; if its process may cache the lock (see Recalled), N tokens are reserved for local grants
	Queued                             // a request joined the wait queue
	Refused                            // a request was rejected and left no state behind; N is wasQueuedMarker or 0
	Released                           // the holder released a hold
	NotFound                           // the hold or wait to be ended does not exist
	Dequeued                           // a waiter left the queue without the lock
	Lost                               // a hold ended without the holder releasing it
	RetainedForMinHold                 // a released hold is retained until its minimum hold time elapses
	Downgraded                         // an exclusive hold became shared
	Resized                            // a counted lock (a semaphore) now has N permits
	Recalled                           // a process must give up a lock that it caches (keeps after a release), because another request waits
	TokenChanged                       // a hold has a new token: its process stopped caching the lock, or its client restarted and resumed it
	YieldRequested                     // a holder is asked to release the lock
	TimerStarted                       // a timer of N milliseconds started
	TimerStopped                       // a timer was removed
	ValuePublished                     // the value of a hold changed
	tickClaimed                        // tick (scheduled run) N of a job was claimed
	jobForgotten                       // the record of a job was deleted
	CallCompleted                      // a call finished, or failed if Cause is set; N is the last token of a ReserveTokens, or the request number of a lock-service acquire
	RestoreResult                      // N parts of a backup have been restored, or a part was rejected if Cause is set
	LevelRaised                        // the feature level is now N
	diskBound                          // replica ID N was bound to a disk, or has another disk if Cause is set
	Halted                             // this replica stopped at an unsupported version
	ClientRegistered                   // a client (a process without a replica) was registered, or rejected if Cause is set
	ClientForgotten                    // a client was removed from the registry
	ClientConnected                    // a client is connected through replica N
	Resumed                            // a client started a new incarnation, whose batch numbers continue from N
)

// A Cause is the reason for an effect. Zero means success.
type Cause uint8

const (
	CauseHeld             Cause = iota + 1 // another session holds the lock
	CauseQueueFull                         // too many waiters
	causeNoSession                         // no such session
	CauseModeConflict                      // the mode is invalid or conflicts with the lock's mode
	causeRequestSeqReused                  // the request number was already used
	CauseClosed                            // the owner closed the session
	CauseExpired                           // the session was not renewed in time
	causeRestarted                         // the process started a new incarnation
	causeDuplicateBatch                    // the batch was already applied
	CauseGap                               // an earlier batch is missing, so the command must be sent again; View.Outcome also returns it for an unknown result
	CauseUnknownProcess                    // the process incarnation is not, or no longer, registered
	CauseLimitMismatch                     // the semaphore has another total of permits than the request expects
	CauseInvalidPermits                    // the requested number of permits is invalid or exceeds the total
	CauseNotFound                          // the target of the command does not exist
	CauseRevoked                           // an operator ended the hold or session
	CauseMaxHold                           // MaxHold elapsed
	CauseTickTaken                         // this tick or a later one was already claimed
	CauseTooManyJobs                       // too many jobs
	CauseNoWaiter                          // the recipient of a handover is not waiting for the lock
	causeUnexpectedPart                    // the backup part was already restored, or belongs to another backup
	causeOtherDisk                         // the replica ID is bound to another disk
	CauseRequestEnded                      // a caller that chooses its own request numbers retried a request that has already ended
)

// String returns a short label for k. The labels are frozen, because the golden scripts in testdata/rules contain them.
// Some therefore differ from the names of the constants.
func (k Kind) String() string {
	names := [...]string{Renewed: "renewed", BatchApplied: "batch", Booted: "booted", Opened: "opened",
		Ended: "ended", Granted: "granted", Queued: "queued", Refused: "refused",
		Released: "released", NotFound: "gone", Dequeued: "left", Lost: "lost", RetainedForMinHold: "kept",
		Downgraded: "downgraded", Resized: "resized", Recalled: "recalled", TokenChanged: "settled", YieldRequested: "asked", TimerStarted: "timed", TimerStopped: "untimed",
		ValuePublished: "published", tickClaimed: "ticked", jobForgotten: "forgotten", CallCompleted: "answered", RestoreResult: "restored", LevelRaised: "raised",
		diskBound: "paired", Halted: "halted", ClientRegistered: "enrolled", ClientForgotten: "dropped", ClientConnected: "linked", Resumed: "resumed"}
	return names[k]
}

// String returns a short label for c, which is frozen like those of Kind.
func (c Cause) String() string {
	names := [...]string{0: "", CauseHeld: "held", CauseQueueFull: "queue full", causeNoSession: "no session",
		CauseModeConflict: "mode", causeRequestSeqReused: "repeated", CauseClosed: "closed", CauseExpired: "expired", causeRestarted: "restarted",
		causeDuplicateBatch: "duplicate", CauseGap: "gap", CauseUnknownProcess: "stranger", CauseLimitMismatch: "limit",
		CauseInvalidPermits: "permits", CauseNotFound: "gone", CauseRevoked: "revoked", CauseMaxHold: "max hold",
		CauseTickTaken: "claimed", CauseTooManyJobs: "too many jobs", CauseNoWaiter: "no waiter", causeUnexpectedPart: "restored",
		causeOtherDisk: "paired with another", CauseRequestEnded: "ended"}
	return names[c]
}

// String formats the effect for test scripts and logs.
func (e Effect) String() string {
	s := e.Kind.String()
	switch e.Kind {
	case Renewed, BatchApplied, Resumed:
		s = fmt.Sprintf("%s %d.%d #%d", s, e.Session.Replica, e.Session.Epoch, e.N)
	case Booted, ClientRegistered, ClientForgotten:
		s = fmt.Sprintf("%s %d.%d", s, e.Session.Replica, e.Session.Epoch)
	case ClientConnected:
		s = fmt.Sprintf("%s %d.%d by %d", s, e.Session.Replica, e.Session.Epoch, e.N)
	case Opened, Ended:
		s = fmt.Sprintf("%s %s", s, e.Session)
	case Granted, Queued, Refused:
		s = fmt.Sprintf("%s %q to %s/%d", s, e.Name, e.Session, e.RequestSeq)
	case Released, Dequeued, Lost, RetainedForMinHold, Downgraded, Recalled, TokenChanged, YieldRequested, ValuePublished:
		s = fmt.Sprintf("%s %q by %s/%d", s, e.Name, e.Session, e.RequestSeq)
	case NotFound:
		s = fmt.Sprintf("%s %s/%d", s, e.Session, e.RequestSeq)
	case Resized:
		s = fmt.Sprintf("%s %q to %d", s, e.Name, e.N)
	case tickClaimed:
		s = fmt.Sprintf("%s %q tick %d by %d.%d", s, e.Name, int64(e.N), e.Session.Replica, e.Session.Epoch)
	case RestoreResult:
		s = fmt.Sprintf("%s %d parts", s, e.N)
	case LevelRaised:
		s = fmt.Sprintf("%s to level %d", s, e.N)
	case diskBound:
		s = fmt.Sprintf("%s %d with %s", s, e.N, e.Name)
	case jobForgotten:
		s = fmt.Sprintf("%s %q", s, e.Name)
	case TimerStarted:
		s = fmt.Sprintf("%s %s of %s/%d for %dms", s, e.Timer, e.Session, e.RequestSeq, e.N)
	case TimerStopped:
		s = fmt.Sprintf("%s %s of %s/%d", s, e.Timer, e.Session, e.RequestSeq)
	case CallCompleted:
		s = fmt.Sprintf("%s call %d of %d.%d", s, e.RequestSeq, e.Session.Replica, e.Session.Epoch)
	}
	if !e.Token.IsZero() {
		s += " token " + e.Token.String()
	}
	if e.Kind == Granted && e.N > 0 {
		s += " lingering" // the process may cache the lock
	}
	if e.Cause != NoCause {
		s += ": " + e.Cause.String()
	}
	if by, reason, ok := strings.Cut(e.Note, "\x00"); ok {
		s += fmt.Sprintf(" (%q: %q)", by, reason)
	}
	return s
}
