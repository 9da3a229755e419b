package lockfsm

import (
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// The feature levels (cluster-wide versions of the state machine's behavior) at which handOver changed. A handover
// passes a hold to a successor, a waiting session that the holder names. A lock delay keeps a lock from being granted
// for a while after its hold was lost.
const (
	levelForHandOverLockDelay = 8  // if the successor is not waiting, the hold counts as lost and its lock delay starts
	levelForLossReports       = 10 // a handover with a zero Target means that the hold was lost, whatever its mode or number of names
)

// acquireWithOptions is the general form of acquire: any mode, any number of names, any time limits. The request gets
// one claim per name, and these claims are its parts. acquireWithOptions returns the cause if the request is rejected.
func (f *FSM) acquireWithOptions(id sessions.ID, at int64, c *wire.Command) Cause {
	e := Effect{Kind: Refused, Session: id, RequestSeq: c.RequestSeq, Name: c.Extras.Names[0]}
	switch {
	case f.table.sessionIndex(id) == 0:
		e.Cause = causeNoSession
	case !f.registry.Number(id, c.RequestSeq): // records the request number; false if it was already used
		e.Cause = causeRequestSeqReused
	default:
		if e.Cause = validateOptions(c); e.Cause == NoCause {
			f.grantOrEnqueueAll(&e, at, c)
		}
	}
	if e.Kind != 0 {
		f.emit(e)
	}
	return e.Cause
}

// validateOptions returns the cause if the options of a request are invalid regardless of the lock's state.
func validateOptions(c *wire.Command) Cause {
	opts, mode := c.Extras, queue.Mode(c.Mode)
	switch {
	case !mode.Valid(), len(opts.Names) > 1 && mode != queue.Exclusive:
		return CauseModeConflict
	case mode != queue.Counted && (opts.Permits > 0 || opts.Total > 0):
		return CauseInvalidPermits
	case mode == queue.Counted && (opts.Permits == 0 || opts.Permits > opts.Total || opts.Total > wire.MaxPermits):
		return CauseInvalidPermits
	case c.Op == wire.AcquireCached && (mode != queue.Exclusive || len(opts.Names) > 1 || opts.MaxHold > 0 || opts.MinHold > 0):
		return CauseModeConflict
	}
	return NoCause
}

// grantOrEnqueueAll adds a claim to the queue of every name and grants the locks if they are all available. If the
// request is rejected, it changes nothing and sets the cause in e.
func (f *FSM) grantOrEnqueueAll(e *Effect, at int64, c *wire.Command) {
	parts := make([]*queue.Claim, len(c.Extras.Names))
	cursors := make([]cursor, len(parts))
	for i, name := range c.Extras.Names {
		parts[i] = f.newClaim(e.Session, at, c)
		cursors[i] = f.table.seek(Hash(name), name)
	}
	if plain := parts[0]; len(parts) == 1 && plain.Plain() && cursors[0].queue == nil {
		f.acquirePlain(e, at, c)
		return
	}
	if i, cause := f.findConflict(cursors, parts[0], c); cause != NoCause {
		e.Name, e.Cause = c.Extras.Names[i], cause
		return
	}
	for i, p := range parts {
		if !c.Wait {
			// Tries marks a try-lock request. It is queued only while a process that has cached the lock (kept it after
			// a release) is being asked to give the lock up.
			p.State |= queue.Tries
		}
		// Seek again. An uncontended lock is stored as a compact record, and expanding one record into a queue may move
		// the others.
		q := f.table.ensureQueue(f.table.seek(cursors[i].hash, c.Extras.Names[i]))
		if !q.InUse() {
			q.SetLimit(uint32(c.Extras.Total))
		}
		f.table.addWaiter(q, p)
	}
	if len(parts) > 1 {
		queue.Join(parts) // the parts are granted together or not at all
	}
	f.table.addToSession(parts[0])
	e.Kind = 0 // the caller must not emit e: the effects are emitted below
	for _, p := range parts {
		if !p.Holds() {
			f.advanceQueue(p.Queue(), at)
		}
	}
	for _, p := range parts {
		if !p.Holds() {
			f.recallCachedLock(p.Queue())
			f.isContended = true
			f.emit(Effect{Kind: Queued, Session: p.Session, RequestSeq: p.Seq, Name: p.Queue().Name})
		}
	}
}

// acquirePlain handles an AcquireWithOptions that uses no more options than an Acquire.
func (f *FSM) acquirePlain(e *Effect, at int64, c *wire.Command) {
	plain := *c
	plain.Name = c.Extras.Names[0]
	plain.NameHash = Hash(plain.Name)
	if f.table.waits(e.Session) >= c.Extras.MaxWaitsPerSession {
		plain.MaxWaiters = 0 // the session has too many waits, so this request must not wait
	}
	f.grantOrEnqueue(e, at, &plain)
}

func (f *FSM) newClaim(id sessions.ID, at int64, c *wire.Command) *queue.Claim {
	opts := c.Extras
	claim := &queue.Claim{Session: id, Seq: c.RequestSeq, Mode: queue.Mode(c.Mode), At: at, Permits: uint32(opts.Permits), Value: strings.Clone(opts.Value)}
	// A claim's Terms are the conditions of its hold, and have nothing to do with Raft terms.
	timeLimits := queue.Terms{MaxHold: durationOf(opts.MaxHold), MinHold: durationOf(opts.MinHold), Delay: durationOf(opts.Delay)}
	if timeLimits != (queue.Terms{}) {
		claim.Terms = &timeLimits
	}
	if c.Op == wire.AcquireCached {
		claim.State |= queue.Lingers // the process asks to cache the lock, that is, to keep it after a release
	}
	return claim
}

// findConflict returns the index of a name that forces the request to be rejected, and the cause. It returns NoCause if
// the request can be granted or queued.
func (f *FSM) findConflict(cursors []cursor, request *queue.Claim, c *wire.Command) (which int, cause Cause) {
	// Both are indexes in cursors. firstUnavailable is the first lock that cannot be granted now. firstBusy is the first
	// such lock that is certainly busy, which excludes a cached lock that might be idle.
	firstUnavailable, firstBusy := -1, -1
	for i := range cursors {
		pos := &cursors[i]
		switch {
		case pos.isFree():
			if f.table.pageLacksRoom(pos.page, len(cursors)) {
				return i, CauseQueueFull
			}
			continue
		case pos.inUse() && pos.isSemaphore() != (request.Mode == queue.Counted):
			return i, CauseModeConflict
		case pos.inUse() && pos.isSemaphore() && uint64(pos.queue.Limit()) != c.Extras.Total:
			return i, CauseLimitMismatch
		case pos.grantable(request):
			continue
		case c.Wait && pos.waiting() >= min(c.MaxWaiters, wire.MaxWaiters):
			return i, CauseQueueFull
		}
		if firstUnavailable < 0 {
			firstUnavailable = i
		}
		if firstBusy < 0 && !pos.mayBeCachedIdle() {
			firstBusy = i
		}
	}
	switch {
	case firstUnavailable < 0:
		return 0, NoCause
	case !c.Wait && firstBusy >= 0:
		return firstBusy, CauseHeld
	case !c.Wait:
		return 0, NoCause
	case uint64(len(cursors)) > c.Extras.MaxWaitsPerSession-min(c.Extras.MaxWaitsPerSession, f.table.waits(request.Session)):
		return firstUnavailable, CauseQueueFull
	}
	return 0, NoCause
}

// downgrade atomically turns an exclusive hold into a shared one.
func (f *FSM) downgrade(id sessions.ID, at int64, c *wire.Command) Cause {
	claim := f.claimForUpdate(id, c)
	switch {
	case claim == nil || !claim.Holds():
		return CauseNotFound
	case claim.Mode == queue.Shared:
		return NoCause // duplicate command
	case claim.Mode != queue.Exclusive || len(claim.Parts()) > 1 || claim.Is(queue.Lingers): // a cached lock (Lingers) cannot be downgraded
		return CauseModeConflict
	}
	q := claim.Queue()
	f.table.saveQueueBeforeChange(q)
	claim.Downgrade()
	f.emit(Effect{Kind: Downgraded, Session: id, RequestSeq: claim.Seq, Name: q.Name, Token: claim.Token})
	f.advanceQueue(q, at)
	return NoCause
}

// resize changes the number of permits of a counted lock (a semaphore). It rejects the waiters that want more than the
// new total.
func (f *FSM) resize(at int64, c *wire.Command) Cause {
	pos := f.table.seek(Hash(c.Name), c.Name)
	switch {
	case c.Extras.Total == 0 || c.Extras.Total > wire.MaxPermits:
		return CauseInvalidPermits
	case !pos.inUse():
		return CauseNotFound
	case !pos.isSemaphore():
		return CauseModeConflict
	}
	q := f.table.expandToQueue(pos)
	q.SetLimit(uint32(c.Extras.Total))
	f.emit(Effect{Kind: Resized, Name: q.Name, N: c.Extras.Total})
	for _, w := range f.table.waitersOverLimit(q) {
		f.stopClaimTimers(w)
		f.table.leave(w)
		f.table.removeFromSession(w)
		// Here N is not a count. It tells the receiver that the request had been queued, not rejected on arrival.
		f.emit(Effect{Kind: Refused, Session: w.Session, RequestSeq: w.Seq, Name: q.Name, Cause: CauseInvalidPermits, N: wasQueuedMarker})
	}
	f.advanceQueue(q, at)
	return NoCause
}

// publish changes the value of a hold.
func (f *FSM) publish(id sessions.ID, c *wire.Command) Cause {
	claim := f.claimForUpdate(id, c)
	if claim == nil || !claim.Holds() {
		return CauseNotFound
	}
	f.table.saveQueueBeforeChange(claim.Queue())
	for _, p := range claim.Parts() {
		f.table.saveQueueBeforeChange(p.Queue())
		p.Value = strings.Clone(c.Extras.Value)
		f.emit(Effect{Kind: ValuePublished, Session: id, RequestSeq: claim.Seq, Name: p.Queue().Name, Token: p.Token, Mode: p.Mode})
	}
	f.table.compactQueue(claim.Queue()) // without a value the hold may fit in a record
	return NoCause
}

// handOver releases a hold to a chosen waiting session, ahead of earlier waiters. The hold ends even if that session no
// longer waits or the hold is not exclusive on a single name, because the holder has already given it up. A hold
// without a successor counts as lost, so that its lock delay blocks grants for a while.
//
// A process also uses the command to report a loss, by naming no successor. It does so when a multi-name hold spans
// several Raft groups and was lost in another group.
func (f *FSM) handOver(id sessions.ID, at int64, c *wire.Command) Cause {
	claim := f.claimForUpdate(id, c)
	if claim == nil || !claim.Holds() {
		return CauseNotFound
	}
	cause := CauseModeConflict
	if claim.Mode == queue.Exclusive && !claim.Joint() { // exclusive on a single name
		cause = f.moveToFront(claim.Queue(), c.Extras.Target)
	} else if f.level >= levelForLossReports && c.Extras.Target.IsZero() {
		cause = CauseNoWaiter
	}
	if cause == CauseNoWaiter && f.level >= levelForHandOverLockDelay && claim.Terms != nil && claim.Terms.Delay > 0 {
		f.loseHold(claim, cause, noAuditNote, at)
	} else {
		f.release(claim, at)
	}
	return cause
}

// moveToFront moves a session's first single-name waiter to the head of q.
func (f *FSM) moveToFront(q *queue.Queue, id sessions.ID) Cause {
	w := f.table.firstWait(q, id)
	if w == nil {
		return CauseNoWaiter
	}
	f.table.saveQueueBeforeChange(q)
	q.Prefer(w)
	return NoCause
}

// claimForUpdate returns the claim that a command refers to, or nil. If the lock is a record, it becomes a queue first.
func (f *FSM) claimForUpdate(id sessions.ID, c *wire.Command) *queue.Claim {
	claim, r := f.findClaim(id, c)
	if r != 0 {
		name := f.table.nameAt(r)
		claim = f.table.expandToQueue(f.table.seek(Hash(name), name)).Alone() // Alone returns the queue's only claim
	}
	return claim
}

// respond emits the outcome of a call for the proposing process.
func (f *FSM) respond(id sessions.ID, c *wire.Command, cause Cause) {
	f.emit(Effect{Kind: CallCompleted, Session: id, RequestSeq: c.Extras.CallID, Cause: cause})
}

// revoke forcibly ends the holds on a name that have the given token. Overlapping shared holders have the same token,
// so a store that fences off one fences off all, and they are revoked together.
func (f *FSM) revoke(at int64, c *wire.Command) Cause {
	pos := f.table.seek(Hash(c.Name), c.Name)
	if pos.isFree() || pos.recordSlot >= 0 && f.table.pages[pos.page].records[pos.recordSlot].token != c.Extras.Token {
		return CauseNotFound // the lock is free, or is a record with another token
	}
	q := f.table.expandToQueue(pos)
	holders := f.table.holdersWithToken(q, c.Extras.Token)
	if len(holders) == 0 {
		return CauseNotFound
	}
	for _, h := range holders {
		f.rememberRevokedHold(h)
		f.loseHold(h, CauseRevoked, auditNote(c.Extras), at)
	}
	return NoCause
}

// evict forcibly ends a session. A command that names no operator (Extras.By) comes from the session's own process,
// which could not renew in time, and counts as an expiry.
func (f *FSM) evict(at int64, c *wire.Command) Cause {
	s := f.registry.Close(c.Extras.Target)
	if s == nil {
		return CauseNotFound
	}
	cause, note := CauseRevoked, auditNote(c.Extras)
	if c.Extras.By == "" {
		cause, note = CauseExpired, ""
	}
	f.endSessions([]*sessions.Session{s}, cause, note, at)
	return NoCause
}

// requestYield notifies the holders of a lock that another caller wants it.
func (f *FSM) requestYield(c *wire.Command) Cause {
	q := f.table.queue(c.Name)
	if q == nil || q.Holding() == 0 {
		return CauseNotFound
	}
	for h := range q.Holders() {
		if !h.Is(queue.Leaving) { // skip a hold that was released and only remains for its MinHold
			f.emit(Effect{Kind: YieldRequested, Session: h.Session, RequestSeq: h.Seq, Name: c.Name, Note: auditNote(c.Extras)})
		}
	}
	return NoCause
}

// auditNote packs the operator and the reason into an Effect.Note.
func auditNote(extras *wire.Extras) string { return extras.By + "\x00" + extras.Reason }
