package lockfsm

import (
	"fmt"
	"strings"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// An Effect is something that an entry did, as data: the state machine decides it,
// the node performs it. Every replica sees every effect, in log order, and acts on
// those that concern its own process.
type Effect struct {
	Kind    Kind
	Session sessions.ID
	Hold    uint64        // which acquisition
	Name    string        // which lock
	Token   fencing.Token // granted
	N       uint64        // renewed, batch: its number; refused: 1 if it waited in the queue; granted: how many tokens, if it lingers; answered: which claim
	Cause   Cause         // refused, ended, batch, lost, left, answered
	Mode    queue.Mode    // granted, published
	Plain   bool          // granted: there is no more to say of the claim
	What    timeKind      // timed, untimed
	Note    string        // who wanted it and why: lost, ended, asked
}

type Kind uint8

const (
	Renewed    Kind = iota + 1 // a process's renewal n was applied
	Batch                      // a process's batch n was examined; cause says how if not fresh
	Booted                     // a process's incarnation began, or, with a cause, was over already
	Opened                     // a session was opened
	Ended                      // a session ended, and with it all it held
	Granted                    // a claim holds the lock
	Queued                     // a claim waits in the queue
	Refused                    // a claim cannot be had; nothing is left of it
	Released                   // a hold ended at its holder's wish
	Gone                       // a hold or wait was to be ended and was not there
	Left                       // a wait ended at the waiter's wish
	Lost                       // a hold ended without its holder's doing
	Kept                       // a hold was released too soon and is kept
	Downgraded                 // an exclusive hold is a shared one now
	Resized                    // a counted lock has n permits now
	Recalled                   // a lingering hold is to be given up, since another request waits
	Settled                    // a hold has this token from now on: it lingers no more, or its client was resumed
	Asked                      // a holder is asked to give the lock up
	Timed                      // a time of n milliseconds runs
	Untimed                    // it runs no more
	Published                  // a hold has another value
	ticked                     // tick n of a job was claimed
	forgotten                  // a job was forgotten
	Answered                   // the outcome of a call
	Restored                   // n parts of a backup are there
	Raised                     // the feature level is n now
	paired                     // a replica id belongs to a storage, or, with a cause, to another one already
	Halted                     // this replica met what it does not know, and stopped
	Enrolled                   // a client is known from now on, or, with a cause, cannot be
	Dropped                    // a client was forgotten
	Linked                     // a client speaks through replica n
	Resumed                    // another incarnation of a client began, which counts its batches from n
)

// A Cause says why.
type Cause uint8

const (
	CauseHeld      Cause = iota + 1 // another session holds the lock
	CauseQueueFull                  // too many wait
	causeSession                    // no such session
	CauseMode                       // the mode is unknown
	causeRepeated                   // the acquisition number is in use
	CauseClosed                     // its owner closed it
	CauseExpired                    // it was not renewed
	causeRestarted                  // its process began a new incarnation
	causeDuplicate                  // the batch was applied before
	CauseGap                        // an earlier batch is missing
	CauseStranger                   // the process's incarnation is over
	CauseLimit                      // the lock has another number of permits
	CausePermits                    // there are not so many permits
	CauseGone                       // what was to be changed is not there
	CauseRevoked                    // an operator ended it over its holder's head
	CauseMaxHold                    // it was held for as long as it may be
	CauseClaimed                    // the tick or a later one was claimed
	CauseJobs                       // there are too many jobs
	CauseNoWaiter                   // the session does not wait for it
	causeRestored                   // the part of a backup is there, or another backup is
	causePaired                     // the replica id belongs to another storage
	CauseEnded                      // the caller's number of the claim was used before
)

func (k Kind) String() string {
	names := [...]string{Renewed: "renewed", Batch: "batch", Booted: "booted", Opened: "opened",
		Ended: "ended", Granted: "granted", Queued: "queued", Refused: "refused",
		Released: "released", Gone: "gone", Left: "left", Lost: "lost", Kept: "kept",
		Downgraded: "downgraded", Resized: "resized", Recalled: "recalled", Settled: "settled", Asked: "asked", Timed: "timed", Untimed: "untimed",
		Published: "published", ticked: "ticked", forgotten: "forgotten", Answered: "answered", Restored: "restored", Raised: "raised",
		paired: "paired", Halted: "halted", Enrolled: "enrolled", Dropped: "dropped", Linked: "linked", Resumed: "resumed"}
	return names[k]
}

func (c Cause) String() string {
	names := [...]string{0: "", CauseHeld: "held", CauseQueueFull: "queue full", causeSession: "no session",
		CauseMode: "mode", causeRepeated: "repeated", CauseClosed: "closed", CauseExpired: "expired", causeRestarted: "restarted",
		causeDuplicate: "duplicate", CauseGap: "gap", CauseStranger: "stranger", CauseLimit: "limit",
		CausePermits: "permits", CauseGone: "gone", CauseRevoked: "revoked", CauseMaxHold: "max hold",
		CauseClaimed: "claimed", CauseJobs: "too many jobs", CauseNoWaiter: "no waiter", causeRestored: "restored",
		causePaired: "paired with another", CauseEnded: "ended"}
	return names[c]
}

// String is for test scripts and log lines.
func (e Effect) String() string {
	s := e.Kind.String()
	switch e.Kind {
	case Renewed, Batch, Resumed:
		s = fmt.Sprintf("%s %d.%d #%d", s, e.Session.Replica, e.Session.Epoch, e.N)
	case Booted, Enrolled, Dropped:
		s = fmt.Sprintf("%s %d.%d", s, e.Session.Replica, e.Session.Epoch)
	case Linked:
		s = fmt.Sprintf("%s %d.%d by %d", s, e.Session.Replica, e.Session.Epoch, e.N)
	case Opened, Ended:
		s = fmt.Sprintf("%s %s", s, e.Session)
	case Granted, Queued, Refused:
		s = fmt.Sprintf("%s %q to %s/%d", s, e.Name, e.Session, e.Hold)
	case Released, Left, Lost, Kept, Downgraded, Recalled, Settled, Asked, Published:
		s = fmt.Sprintf("%s %q by %s/%d", s, e.Name, e.Session, e.Hold)
	case Gone:
		s = fmt.Sprintf("%s %s/%d", s, e.Session, e.Hold)
	case Resized:
		s = fmt.Sprintf("%s %q to %d", s, e.Name, e.N)
	case ticked:
		s = fmt.Sprintf("%s %q tick %d by %d.%d", s, e.Name, int64(e.N), e.Session.Replica, e.Session.Epoch)
	case Restored:
		s = fmt.Sprintf("%s %d parts", s, e.N)
	case Raised:
		s = fmt.Sprintf("%s to level %d", s, e.N)
	case paired:
		s = fmt.Sprintf("%s %d with %s", s, e.N, e.Name)
	case forgotten:
		s = fmt.Sprintf("%s %q", s, e.Name)
	case Timed:
		s = fmt.Sprintf("%s %s of %s/%d for %dms", s, e.What, e.Session, e.Hold, e.N)
	case Untimed:
		s = fmt.Sprintf("%s %s of %s/%d", s, e.What, e.Session, e.Hold)
	case Answered:
		s = fmt.Sprintf("%s call %d of %d.%d", s, e.Hold, e.Session.Replica, e.Session.Epoch)
	}
	if !e.Token.IsZero() {
		s += " token " + e.Token.String()
	}
	if e.Kind == Granted && e.N > 0 {
		s += " lingering"
	}
	if e.Cause != 0 {
		s += ": " + e.Cause.String()
	}
	if by, reason, ok := strings.Cut(e.Note, "\x00"); ok {
		s += fmt.Sprintf(" (%q: %q)", by, reason)
	}
	return s
}
