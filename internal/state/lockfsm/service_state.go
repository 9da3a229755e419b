package lockfsm

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A serviceState is the extra state of one session of the lock service, the API for programs in other languages. The
// session's claims (lock requests) are in the lock table, like all others. Clusters below LevelForNumberedRequests have
// no such state.
//
// A claim timeout ends a claim unless the caller renews the claim in time. The same mechanism times a session
// extension: a period that the caller requests, during which the session cannot expire.
type serviceState struct {
	usedNumbers  *wire.ReplayWindow           // claim numbers already used; nil unless the caller chooses the numbers
	revokedHolds []wire.LostHold              // holds lost by revocation that the caller has not released yet
	timeouts     map[uint64]wire.ClaimTimeout // by claim number (Claim.Seq, RequestSeq), or sessionExtensionSeq
}

// sessionExtensionSeq replaces the claim number in the timeout of a session extension. Claim numbers start at 1.
const sessionExtensionSeq = 0

// abandonedGrace is how long a wait keeps its queue position after its caller disconnects and so abandons it. A proxy
// may have cut the call, and the caller may retry.
const abandonedGrace = time.Second

// serviceState returns the state of a live lock-service session, creating it if necessary.
func (f *FSM) serviceState(id sessions.ID) *serviceState {
	if f.serviceSessions[id] == nil {
		f.serviceSessions[id] = &serviceState{timeouts: make(map[uint64]wire.ClaimTimeout)}
	}
	return f.serviceSessions[id]
}

// deleteServiceState stops the timeouts of a session that has ended and deletes its state.
func (f *FSM) deleteServiceState(id sessions.ID) {
	if state := f.serviceSessions[id]; state != nil {
		for _, seq := range slices.Sorted(maps.Keys(state.timeouts)) {
			f.stopClaimTimeout(id, seq)
		}
		delete(f.serviceSessions, id)
	}
}

// rememberRevokedHold remembers a revoked hold until its caller releases it. It skips an abandoned claim, whose caller
// never learned of the grant. A slot (a shard of the in-memory fast tier) does not need this, because the next Acquire
// reports the loss there.
func (f *FSM) rememberRevokedHold(c *queue.Claim) {
	if f.level < LevelForNumberedRequests || f.inFastTier || !f.isServiceClient(c.Session) {
		return
	}
	if state := f.serviceState(c.Session); !state.timeouts[c.Seq].Abandoned {
		state.revokedHolds = append(state.revokedHolds, wire.LostHold{Name: strings.Clone(c.Queue().Name), RequestSeq: c.Seq, Token: c.Token})
	}
}

// timeoutID returns the timer ID of a claim timeout. The ID contains the session's renewal number from the time when
// the timeout was last started. Renewing a claim also renews the session and restarts the timeout, which changes the
// ID. So a FireTimer command that is proposed before that renewal and applied after it matches no running timer.
//
// A TimerID has no field for the renewal number, so the number overwrites the session number (id.Seq, not a claim
// number). Nothing is lost, because a lock-service client has only session 1. onClaimTimeout rebuilds the real session
// ID.
func timeoutID(id sessions.ID, ct wire.ClaimTimeout) TimerID {
	id.Seq = ct.Renewal
	if ct.Abandoned {
		return TimerID{id, ct.RequestSeq, AbandonedTimeout}
	}
	return TimerID{id, ct.RequestSeq, ClaimTimeout}
}

func (f *FSM) startClaimTimeout(id sessions.ID, ct wire.ClaimTimeout) {
	ct.Renewal = f.registry.Process(id.Replica, id.Epoch).Renewal
	f.serviceSessions[id].timeouts[ct.RequestSeq] = ct
	f.startTimer(timeoutID(id, ct), timer{d: ct.Duration})
}

func (f *FSM) stopClaimTimeout(id sessions.ID, seq uint64) {
	if ct, ok := f.claimTimeout(id, seq); ok {
		delete(f.serviceSessions[id].timeouts, seq)
		f.stopTimer(timeoutID(id, ct))
	}
}

func (f *FSM) claimTimeout(id sessions.ID, seq uint64) (ct wire.ClaimTimeout, ok bool) {
	if state := f.serviceSessions[id]; state != nil {
		ct, ok = state.timeouts[seq]
	}
	return ct, ok
}

// onServiceGrant stops the timers of a wait that was granted, including the WaitTimeout of older feature levels. The
// claim timeout keeps running in a fast-tier slot, where it serves as the lease, and for an abandoned wait.
func (f *FSM) onServiceGrant(c *queue.Claim) {
	f.stopTimer(TimerID{c.Session, c.Seq, WaitTimeout})
	if ct, _ := f.claimTimeout(c.Session, c.Seq); !ct.Abandoned && !f.inFastTier {
		f.stopClaimTimeout(c.Session, c.Seq)
	}
}

// onClaimTimeout handles the expiry of a running claim timeout or session extension.
func (f *FSM) onClaimTimeout(due TimerID, at int64) {
	id := serviceSessionID(due.Session.Replica) // the Replica field holds the client number
	ct, _ := f.claimTimeout(id, due.RequestSeq)
	cancel := wire.Command{Op: wire.Cancel, NameHash: Hash(ct.Name), RequestSeq: ct.RequestSeq}
	switch {
	case ct.RequestSeq == sessionExtensionSeq:
		f.stopClaimTimeout(id, sessionExtensionSeq)
	case ct.Abandoned: // the caller never learned of a grant, so the lock can pass to the next waiter at once
		f.releaseOrCancel(id, at, &cancel)
	default: // here the command only identifies the claim
		f.loseHold(f.claimForUpdate(id, &cancel), CauseExpired, noAuditNote, at)
	}
}

// serviceSessionID returns the only session of a lock-service client. The client number takes the place of a replica
// ID.
func serviceSessionID(client uint64) sessions.ID {
	return sessions.ID{Replica: client, Epoch: wire.ServiceClientEpoch, Seq: 1}
}

// serviceSessionList returns the lock-service state in snapshot form.
func (f *FSM) serviceSessionList() (all []wire.ServiceSession) {
	for _, id := range slices.SortedFunc(maps.Keys(f.serviceSessions), sessions.ID.Compare) {
		state := f.serviceSessions[id]
		x := wire.ServiceSession{Client: id.Replica, Used: state.usedNumbers, Lost: state.revokedHolds}
		for _, seq := range slices.Sorted(maps.Keys(state.timeouts)) {
			x.Timeouts = append(x.Timeouts, state.timeouts[seq])
		}
		if x.Used != nil || len(x.Lost)+len(x.Timeouts) > 0 {
			all = append(all, x)
		}
	}
	return all
}

// loadServiceSessions loads the lock-service state from a snapshot. The queues must already be loaded. All timeouts
// restart from their full duration.
func (f *FSM) loadServiceSessions(all []wire.ServiceSession) error {
	for _, x := range all {
		id := serviceSessionID(x.Client)
		if !f.isServiceClient(id) || f.registry.Session(id) == nil {
			return fmt.Errorf("%w: lock-service session %s is not in the registry", wire.ErrMalformed, id)
		}
		state := f.serviceState(id)
		state.usedNumbers, state.revokedHolds = x.Used, x.Lost
		for _, ct := range x.Timeouts {
			if ct.RequestSeq != sessionExtensionSeq && f.table.claimByNumber(id, ct.Name, ct.RequestSeq) == nil {
				return fmt.Errorf("%w: %q: timeout for missing claim %s/%d", wire.ErrMalformed, ct.Name, id, ct.RequestSeq)
			}
			state.timeouts[ct.RequestSeq] = ct
			f.timers[timeoutID(id, ct)] = timer{d: ct.Duration}
		}
	}
	return nil
}

// Numbered reports whether the caller of a lock-service session chooses its claim numbers.
func (v View) Numbered(id sessions.ID) bool {
	return v.f.serviceSessions[id] != nil && v.f.serviceSessions[id].usedNumbers != nil
}

// NumberedClaim returns the session's claim with the given name and number, or nil.
func (v View) NumberedClaim(id sessions.ID, name string, number uint64) *queue.Claim {
	return v.f.table.claimByNumber(id, name, number)
}

// Abandoned reports whether a claim of a lock-service session will end soon unless another call requests it again.
func (v View) Abandoned(id sessions.ID, seq uint64) bool {
	ct, _ := v.f.claimTimeout(id, seq)
	return ct.Abandoned
}

// RevokedHolds returns the holds of a lock-service session that were revoked and not yet released.
func (v View) RevokedHolds(id sessions.ID) []wire.LostHold {
	if state := v.f.serviceSessions[id]; state != nil {
		return state.revokedHolds
	}
	return nil
}

// HasSessionExtension reports whether a lock-service client has a running session extension, which prevents expiry
// however old its last renewal is.
func (v View) HasSessionExtension(client uint64) bool {
	_, runs := v.f.claimTimeout(serviceSessionID(client), sessionExtensionSeq)
	return runs
}
