package lockfsm

import (
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// LevelForNumberedRequests is the feature level (format version) from which this file handles the calls of the lock
// service, the API for programs in other languages. From this level on a session may be numbered: its caller chooses
// the number of each lock request, and serviceState.usedNumbers is not nil. FSM.dispatchServiceCommand has the older
// logic for earlier log entries.
const LevelForNumberedRequests = 10

// A serviceCommand is the context for applying one ForServiceSession command, which a replica proposes for a live
// lock-service session. A call is the caller's RPC, and may cause several commands.
type serviceCommand struct {
	*wire.Command
	f        *FSM
	proposer uint64 // replica that proposed the command
	id       sessions.ID
	state    *serviceState
	at       int64 // timestamp of the entry, in Unix milliseconds
}

// applyServiceCommand runs one operation for a lock-service session. For a lock request it returns the claim number.
func (f *FSM) applyServiceCommand(proposer uint64, at int64, c *wire.Command) (seq uint64, cause Cause) {
	id := c.Extras.Target // the session
	if !f.isServiceClient(id) || f.registry.Session(id) == nil {
		return 0, causeNoSession
	}
	x := serviceCommand{c, f, proposer, id, f.serviceState(id), at}
	op := wire.Op(c.Extras.Kind) // the operation that the command wraps
	switch {
	case op == wire.Cancel: // sent by the replica's handler, not by the caller, so it does not renew the session
		x.cancel()
		return 0, NoCause
	case x.state.usedNumbers == nil && len(x.state.revokedHolds) > 0 && op != wire.Release && op != wire.Close:
		// An unnumbered caller can learn of a revoked hold only from an error. A successful renewal would suggest that
		// the hold is still valid.
		return 0, CauseRevoked
	}
	f.renew(id.Replica, id.Epoch, f.registry.Process(id.Replica, id.Epoch).Renewal+1)
	switch op {
	case wire.Close:
		f.endSessions([]*sessions.Session{f.registry.Close(id)}, CauseClosed, noAuditNote, at)
	case wire.Renew:
		x.renew()
	case wire.AcquireWithOptions, wire.Rejoin: // Rejoin only attaches the call to an existing claim
		return x.findOrCreateClaim(op == wire.AcquireWithOptions /* mayCreate */)
	case wire.Release:
		return 0, x.release()
	}
	return 0, NoCause
}

// claim returns the claim (lock request) with the command's name and number, or nil.
func (x *serviceCommand) claim() *queue.Claim {
	return x.f.table.claimByNumber(x.id, x.Name, x.RequestSeq)
}

// findOrCreateClaim finds the caller's claim or, if mayCreate is set, creates it. It returns the claim number.
func (x *serviceCommand) findOrCreateClaim(mayCreate bool) (seq uint64, cause Cause) {
	f, numbered := x.f, x.state.usedNumbers != nil
	claim := x.claim()
	if !numbered {
		claim = f.table.claimByName(x.id, x.Name)
	}
	// A claim is abandoned if its caller disconnected. It remains for a grace period in case of a retry, but a request
	// with other options is no retry and replaces it.
	if claim != nil && mayCreate && x.state.timeouts[claim.Seq].Abandoned && !x.sameOptions(claim) {
		f.releaseOrCancel(x.id, x.at, &wire.Command{Op: wire.Cancel, NameHash: Hash(x.Name), RequestSeq: claim.Seq})
		claim = nil
	}
	switch {
	case claim != nil && (claim.Mode != queue.Mode(x.Mode) || uint64(claim.Permits) != x.Extras.Permits):
		return 0, CauseModeConflict
	case claim != nil:
		if !numbered {
			f.markRepeated(claim, x.Name) // more than one call has now requested the claim
		}
		seq = claim.Seq
	case !mayCreate:
		return 0, CauseNotFound
	case numbered && !x.state.usedNumbers.Use(x.RequestSeq):
		return 0, CauseRequestEnded
	case len(x.state.revokedHolds) >= wire.MaxLost: // too many holds were lost to revocation: the caller must release some first
		return 0, CauseQueueFull // reused for this limit; no wait queue is involved
	default:
		if seq, cause = x.createClaim(); cause != NoCause {
			return 0, cause
		}
	}
	x.restartTimeout(seq, x.proposer, x.Extras.CallID)
	return seq, NoCause
}

// sameOptions reports whether the command has the same mode, permits, lock delay and value as an existing claim.
func (x *serviceCommand) sameOptions(claim *queue.Claim) bool {
	var delay time.Duration
	if claim.Terms != nil {
		delay = claim.Terms.Delay
	}
	opts := x.Extras
	return claim.Mode == queue.Mode(x.Mode) && uint64(claim.Permits) == opts.Permits && delay == durationOf(opts.Delay) && claim.Value == opts.Value
}

// createClaim creates a claim and returns its number. In a numbered session it uses the caller's number.
func (x *serviceCommand) createClaim() (seq uint64, cause Cause) {
	p := x.f.registry.Process(x.id.Replica, x.id.Epoch)
	highest := p.Claimed // the highest claim number so far
	if x.state.usedNumbers != nil {
		// usedNumbers has accepted the number, but a higher one may have arrived first. Lower the counter for the
		// moment, because acquireWithOptions accepts only numbers above it.
		p.Claimed = x.RequestSeq - 1
	}
	acquire := toAcquireCommand(x.Command, p.Claimed+1)
	cause = x.f.acquireWithOptions(x.id, x.at, &acquire)
	p.Claimed = max(p.Claimed, highest)
	return acquire.RequestSeq, cause
}

// restartTimeout restarts the timeout of a wait, or of a hold in a slot (a shard of the in-memory fast tier). A hold in
// a Raft group needs no timeout, because it lasts as long as its session. replica and call identify the latest call
// that requested the claim.
func (x *serviceCommand) restartTimeout(seq, replica, call uint64) {
	f := x.f
	f.stopTimer(TimerID{x.id, seq, WaitTimeout}) // left over from before LevelForNumberedRequests
	f.stopClaimTimeout(x.id, seq)
	claim := f.table.claimByNumber(x.id, x.Name, seq)
	if claim == nil || claim.Holds() && !f.inFastTier {
		return
	}
	d := f.registry.Session(x.id).TTL
	if f.inFastTier {
		// A Raft group expires an unrenewed session after 80% of its TTL. Use the same duration here.
		d = sessions.Lease(d).Truncate(time.Millisecond)
	}
	f.startClaimTimeout(x.id, wire.ClaimTimeout{RequestSeq: seq, Name: strings.Clone(x.Name), Duration: d, Replica: replica, Call: call})
}

// renew restarts the timeout of the command's claim, and extends the session if the command asks for it.
func (x *serviceCommand) renew() {
	if x.claim() != nil {
		if ct := x.state.timeouts[x.RequestSeq]; !ct.Abandoned {
			x.restartTimeout(x.RequestSeq, ct.Replica, ct.Call)
		}
	}
	if d := durationOf(x.Extras.Delay); d > 0 { // in a Renew, Delay is how long the session must not expire
		d = max(d, x.state.timeouts[sessionExtensionSeq].Duration) // never shorten a running extension: the caller may depend on it
		x.f.stopClaimTimeout(x.id, sessionExtensionSeq)
		x.f.startClaimTimeout(x.id, wire.ClaimTimeout{RequestSeq: sessionExtensionSeq, Duration: d})
	}
}

func (x *serviceCommand) release() Cause {
	if x.state.usedNumbers != nil {
		x.state.usedNumbers.Use(x.RequestSeq) // a delayed Acquire with this number may still arrive
	}
	if x.claim() == nil {
		x.state.revokedHolds = slices.DeleteFunc(x.state.revokedHolds, func(h wire.LostHold) bool { return h.RequestSeq == x.RequestSeq && h.Name == x.Name })
		return CauseNotFound
	}
	x.releaseOrCancel(wire.Release)
	return NoCause
}

func (x *serviceCommand) releaseOrCancel(op wire.Op) {
	x.f.releaseOrCancel(x.id, x.at, &wire.Command{Op: op, NameHash: Hash(x.Name), RequestSeq: x.RequestSeq})
}

// cancel withdraws a call's request because the call timed out or its caller disconnected.
func (x *serviceCommand) cancel() {
	claim := x.claim()
	// A Cancel reuses two fields of the command. Wait is set if the call timed out, and unset if its caller
	// disconnected. MaxWaiters carries the CallID of the acquire that is being canceled.
	disconnected, call := !x.Wait, x.MaxWaiters
	ct := x.state.timeouts[x.RequestSeq]
	hasTimeout := ct.RequestSeq != 0
	superseded := ct.Call != 0 && (ct.Replica != x.proposer || ct.Call != call) // a later call requested the same claim
	switch {
	case claim == nil, disconnected && x.state.usedNumbers != nil: // a numbered claim survives a disconnect
	case claim.Holds():
		if disconnected && !claim.Is(queue.Repeated) { // otherwise another call may have reported the grant
			x.releaseOrCancel(wire.Cancel)
		}
	case superseded && (disconnected || x.state.usedNumbers != nil): // the later call keeps the wait
	case !superseded && (!disconnected || !hasTimeout): // the call timed out, or there is no timeout to turn into a grace period
		x.releaseOrCancel(wire.Cancel)
	case !ct.Abandoned:
		// End the wait after a grace period. Either an unnumbered caller disconnected and may retry, or its superseded
		// call timed out and the later call may be dead.
		x.f.stopClaimTimeout(x.id, x.RequestSeq)
		ct.Abandoned, ct.Duration = true, min(abandonedGrace, ct.Duration)
		x.f.startClaimTimeout(x.id, ct)
	}
}

// claimByNumber returns the session's claim with number seq if it is on the given name, or nil. The result is
// read-only.
func (t *table) claimByNumber(id sessions.ID, name string, seq uint64) *queue.Claim {
	c := t.claim(id, name, seq)
	switch {
	case c == nil:
	case c.Queue() != nil && c.Queue().Name == name:
		return c
	case c.Queue() == nil && t.nameAt(t.findRecord(t.byID[id], Hash(name), seq)) == name: // an uncontended hold: it has no queue, and was found by hash
		return c
	}
	return nil
}
