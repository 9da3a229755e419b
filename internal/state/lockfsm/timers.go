package lockfsm

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// The state machine has no clock, so timers work through the log. The state machine records which timers are running,
// and emits an effect when one starts or stops. Each replica notes on its own monotonic clock when it applied the
// start. When a timer elapses on the leader, the leader proposes a FireTimer command, which is ignored unless the timer
// is still running.
//
// A timer never fires early, whichever replica proposes the command and however late it arrives. Its duration is a
// minimum, measured from the event that started it, such as a grant. Every replica starts counting only after that
// event. The one exception is the lock delay of a fast-tier slot, which counts from its owner's last renewal or grant.

// A TimerID identifies a timer. For a lock delay, Session is zero and RequestSeq is the ID of the delay.
type TimerID struct {
	Session    sessions.ID
	RequestSeq uint64
	Kind       timerKind
}

// A timerKind is the purpose of a timer. The values are part of the stored format.
type timerKind uint8

const (
	MaxHold   timerKind = 1 // ends a hold that has lasted too long
	MinHold   timerKind = 2 // allows a hold to end
	LockDelay timerKind = 3 // blocks grants after a hold was lost

	// The other kinds belong to the lock service, the API for programs in other languages.
	WaitTimeout      timerKind = 4 // ends a wait that is not renewed; newer versions of the log format use ClaimTimeout instead
	ClaimTimeout     timerKind = 5 // ends a request that is not renewed; also ends the extra time for which a session is kept from expiring
	AbandonedTimeout timerKind = 6 // the ClaimTimeout of a request whose caller has disconnected
)

// String returns a short label for k. The labels are frozen, because the golden scripts in testdata/rules contain them.
// Some therefore differ from the names of the constants.
func (k timerKind) String() string {
	names := [...]string{MaxHold: "max hold", MinHold: "min hold", LockDelay: "lock delay", WaitTimeout: "wait", ClaimTimeout: "lapse", AbandonedTimeout: "grace"}
	if int(k) < len(names) {
		return names[k]
	}
	return "unknown timer"
}

// A timer is a running timer of a claim (lock request) or, for a lock delay, of a queue.
type timer struct {
	d     time.Duration
	claim *queue.Claim
	queue *queue.Queue
}

// startTimer records a timer and emits TimerStarted.
func (f *FSM) startTimer(id TimerID, t timer) {
	f.timers[id] = t
	f.emit(Effect{Kind: TimerStarted, Session: id.Session, RequestSeq: id.RequestSeq, Timer: id.Kind, N: uint64(t.d / time.Millisecond)})
}

func (f *FSM) stopTimer(id TimerID) {
	if _, ok := f.timers[id]; ok {
		delete(f.timers, id)
		f.emit(Effect{Kind: TimerStopped, Session: id.Session, RequestSeq: id.RequestSeq, Timer: id.Kind})
	}
}

// stopClaimTimers stops all timers of a claim.
func (f *FSM) stopClaimTimers(c *queue.Claim) {
	if c.Terms != nil { // the claim has time limits
		f.stopTimer(TimerID{c.Session, c.Seq, MaxHold})
		f.stopTimer(TimerID{c.Session, c.Seq, MinHold})
	}
	if wire.IsServiceSession(c.Session) {
		f.stopTimer(TimerID{c.Session, c.Seq, WaitTimeout})
		f.stopClaimTimeout(c.Session, c.Seq)
	}
}

// withinMinHold reports whether c is a hold whose MinHold has not elapsed yet. The flag Matured is set when it elapses.
func (f *FSM) withinMinHold(c *queue.Claim) bool {
	return c.Holds() && c.Terms != nil && c.Terms.MinHold > 0 && !c.Is(queue.Matured)
}

// retainForMinHold keeps a released hold until its MinHold elapses. It sets the flag Leaving on each part of the hold
// (one per name). The hold no longer depends on its session.
func (f *FSM) retainForMinHold(c *queue.Claim) {
	f.stopTimer(TimerID{c.Session, c.Seq, MaxHold})
	for _, p := range c.Parts() {
		f.table.saveQueueBeforeChange(p.Queue())
		p.State |= queue.Leaving
		f.emit(Effect{Kind: RetainedForMinHold, Session: p.Session, RequestSeq: p.Seq, Name: p.Queue().Name, Token: p.Token})
	}
}

// startLockDelay blocks grants of a lost hold's locks for the delay that the hold requested, because the holder may not
// know of the loss yet.
func (f *FSM) startLockDelay(c *queue.Claim) {
	if !c.Holds() || c.Terms == nil || c.Terms.Delay == 0 {
		return
	}
	for _, p := range c.Parts() {
		f.token++ // the counter also provides unique lock delay IDs
		delay := queue.Delay{ID: uint64(f.token), For: c.Terms.Delay}
		f.table.saveQueueBeforeChange(p.Queue())
		p.Queue().AddDelay(delay)
		f.startTimer(TimerID{RequestSeq: delay.ID, Kind: LockDelay}, timer{queue: p.Queue(), d: delay.For})
	}
}

// SnapshotWithLockDelays returns the snapshot of a state that contains only a lock delay of d on each name.
func SnapshotWithLockDelays(names []string, d time.Duration) []byte {
	f := New(wire.BaseVersion)
	for _, name := range names {
		f.restoreDelay(wire.NamedDelay{Name: name, For: d})
		f.resetEffects()
	}
	return f.View().Bytes()
}

// fireTimer handles the expiry of a timer. It does nothing if the timer is no longer running.
func (f *FSM) fireTimer(id TimerID, at int64) {
	t, ok := f.timers[id]
	if !ok {
		return
	}
	switch c := t.claim; id.Kind {
	case MaxHold:
		f.loseHold(c, CauseMaxHold, noAuditNote, at)
	case MinHold:
		if c.Is(queue.Leaving) {
			f.removeRequest(c, Released, NoCause, noAuditNote, at)
			return
		}
		f.stopTimer(id)
		for _, p := range c.Parts() {
			f.table.saveQueueBeforeChange(p.Queue())
			p.State |= queue.Matured
		}
	case LockDelay:
		f.stopTimer(id)
		f.table.saveQueueBeforeChange(t.queue)
		t.queue.EndDelay(id.RequestSeq)
		f.advanceQueue(t.queue, at)
	case WaitTimeout:
		f.removeRequest(c, Lost, CauseExpired, noAuditNote, at)
	case ClaimTimeout, AbandonedTimeout:
		f.onClaimTimeout(id, at)
	}
}

// loseHold ends a hold that its holder did not release, and starts its lock delay.
func (f *FSM) loseHold(c *queue.Claim, cause Cause, note string, at int64) {
	f.startLockDelay(c)
	f.removeRequest(c, Lost, cause, note, at)
}

// confirmGrant handles a holder's confirmation that it has seen the grant. It starts the MaxHold timer and sets the
// flag Started.
func (f *FSM) confirmGrant(id sessions.ID, c *wire.Command) {
	claim, _ := f.findClaim(id, c)
	if claim == nil || !claim.Holds() || claim.Terms == nil || claim.Terms.MaxHold == 0 || claim.Is(queue.Started) {
		return
	}
	for _, p := range claim.Parts() {
		f.table.saveQueueBeforeChange(p.Queue())
		p.State |= queue.Started
	}
	f.startTimer(TimerID{claim.Session, claim.Seq, MaxHold}, timer{claim: claim, d: claim.Terms.MaxHold})
}

// findClaim looks up the request that a session's command refers to. The table stores an uncontended lock as a compact
// record and any other lock as a queue of claims. findClaim returns either the claim or a reference to the record, and
// zero values if there is no such request.
func (f *FSM) findClaim(id sessions.ID, c *wire.Command) (*queue.Claim, recordRef) {
	sessionIdx := f.table.sessionIndex(id)
	if sessionIdx == 0 {
		return nil, 0
	}
	if r := f.table.findRecord(sessionIdx, c.NameHash, c.RequestSeq); r != 0 {
		return nil, r
	}
	if claim := f.table.sessions[sessionIdx].claims[c.RequestSeq]; claim != nil && Hash(claim.Queue().Name) == c.NameHash {
		return claim, 0
	}
	return nil, 0
}

func durationOf(ms uint64) time.Duration {
	return time.Duration(min(ms, uint64(wire.MaxDuration/time.Millisecond))) * time.Millisecond
}
