package lockservice

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A claimState describes a claim (lock request) of a session of the lock service, which serves clients in other
// languages. The claim is granted or waiting. The zero value means that there is no claim.
type claimState struct {
	seq           uint64        // the claim's sequence number in the state machine
	token         fencing.Token // 0 while the claim is waiting
	permitIndexes []int         // the semaphore permits that the claim holds, which the public API calls slots

	shared      bool
	nonBlocking bool // the request only tries to get the lock
	abandoned   bool // the claim expires soon, unless a call requests it again (rejoins it)
}

// findClaim looks up a session's claim in the local state machine.
func (g *serviceGroup) findClaim(s serviceSession, id link.Claim) (found claimState) {
	g.Machine.View(func(state lockfsm.View) {
		var c *queue.Claim
		if s.numbered {
			c = state.NumberedClaim(s.id, id.Name, id.Number)
		} else {
			c = state.ServiceClaim(s.id, id.Name)
		}
		if c != nil {
			found = claimState{
				seq: c.Seq, token: c.Token, permitIndexes: machine.PermitIndexes(c.Slots),
				shared: c.Mode == queue.Shared, nonBlocking: c.Is(queue.Tries), abandoned: state.Abandoned(s.id, c.Seq),
			}
		}
	})
	return found
}

// newAcquire validates the arguments of an acquire, and looks up its session. secret is the session's secret ID.
func (h handler) newAcquire(
	ctx context.Context, secret string, c link.Claim, wait time.Duration, options []session.AcquireOption,
) (ac *acquireCall, err error) {
	ac = &acquireCall{srv: h.srv, relayActivity: h.relayActivity, number: c.Number, start: h.srv.LeaseClock()}
	ac.deadline = ac.start + wait
	if ac.request, err = h.srv.local.Manager.CheckAcquire(ctx, []string{c.Name}, options); err != nil {
		return nil, err
	}
	if ac.session, err = h.findSession(ctx, secret); err != nil {
		return nil, err
	}
	return ac, ac.session.checkClaimNumber(c.Number)
}

// acquire serves the call on this replica, by proposing a command to the log of the lock's group. op is
// wire.AcquireWithOptions, which finds or creates the claim, or wire.Rejoin, which only finds it.
func (h handler) acquire(ctx context.Context, op wire.Op, ac *acquireCall) (link.Grant, error) {
	if ac.tracked = h.trackSession(ac.session, false /* hasReservation */); ac.tracked == nil { // the session has ended
		return link.Grant{}, errUnknownSession
	}
	ac.group = h.srv.groupOf(ac.request.Name)
	ac.register()
	defer ac.unregister()
	return ac.acquire(ctx, op)
}

// An acquireCall is an in-flight acquire of a lock-service session. In a numbered session, the caller chooses the
// sequence number of each claim. In an unnumbered session, the state machine assigns it.
type acquireCall struct {
	srv         *service
	group       *serviceGroup
	session     serviceSession
	tracked     *trackedSession
	request     session.AcquireArgs
	number      uint64              // the sequence number that the caller chose; 0 in an unnumbered session
	wake        chan struct{}       // signaled when the claim may have changed
	reservation *tenant.Reservation // quota reserved until the claim exists; guarded by srv.Mu

	// The relay is the replica that forwarded the call to this owner of a slot (a shard of the in-memory fast tier).
	// The relay is also a client of the slot, and submits entries such as its own lease renewals to the slot's log.
	// Each such entry shows that the relay is still running.
	relayActivity  *proc.Broadcast // notified of each such entry; nil if the call was not forwarded
	nextRelayEntry <-chan struct{} // set while a renewal is due, and closed when the relay's next entry arrives

	proposed commandResult // the command that created or found the claim
	timedOut bool          // the call has proposed to cancel its wait

	// These times are read from srv.LeaseClock, a monotonic clock.
	start     time.Duration // when the call arrived
	deadline  time.Duration // when the call stops waiting
	renewedAt time.Duration // when this call last sent a renewal, which goes to every group
}

// register arranges for ac.wake to be signaled when the claim changes.
func (ac *acquireCall) register() {
	ac.wake = make(chan struct{}, 1)
	ac.srv.Mu.Lock()
	defer ac.srv.Mu.Unlock()
	ac.tracked.calls[ac.claimID()] = append(ac.tracked.calls[ac.claimID()], ac)
}

func (ac *acquireCall) unregister() {
	ac.srv.Mu.Lock()
	defer ac.srv.Mu.Unlock()
	ac.cancelReservationLocked()
	rest := slices.DeleteFunc(ac.tracked.calls[ac.claimID()], func(other *acquireCall) bool { return other == ac })
	if ac.tracked.calls[ac.claimID()] = rest; len(rest) == 0 {
		delete(ac.tracked.calls, ac.claimID())
	}
	clientNumber := ac.session.id.Replica
	ac.srv.maybeUntrackLocked(clientNumber)
}

func (ac *acquireCall) claimID() link.Claim {
	return link.Claim{Name: ac.request.Name, Number: ac.number}
}

func (ac *acquireCall) currentClaim() claimState { return ac.group.findClaim(ac.session, ac.claimID()) }

// acquire requests the lock, and watches the state machine for the outcome. If the claim ends, the call ends too: the
// caller may have retried at another replica, received the grant there, and released the lock. A new request would then
// take the lock a second time. The only exception is a cluster at an old feature level (log format version).
func (ac *acquireCall) acquire(ctx context.Context, op wire.Op) (link.Grant, error) {
	if err := ac.reserveQuota(); err != nil {
		return link.Grant{}, ac.request.RejectionError(err)
	}
	err := ac.proposeClaim(ctx, op)
	if errors.Is(err, errs.ErrSessionExpired) {
		err = errUnknownSession
	} else if err == errNotGranted && op == wire.Rejoin {
		err = ErrPossibleDuplicate // a resent call found no claim, so the caller may already have acquired and released the lock
	}
	for err == nil {
		claim := ac.currentClaim()
		switch {
		case ctx.Err() != nil: // the caller has hung up
			err = fmt.Errorf("acquire %q: %w", ac.request.Name, ac.group.NoResponseError(ctx.Err()))
		case claim.seq != ac.proposed.requestSeq && ac.group.FeatureLevel() < lockfsm.LevelForNumberedRequests && ac.srv.LeaseClock() < ac.deadline:
			// At this feature level, another call's late cancel can end the claim, so request the lock again.
			if err = ac.reserveQuota(); err != nil {
				return link.Grant{}, ac.request.RejectionError(err)
			}
			err = ac.proposeClaim(ctx, wire.AcquireWithOptions)
		case claim.seq != ac.proposed.requestSeq: // do not adopt another claim, since the call that created it may withdraw it
			return link.Grant{}, ac.claimEndedError()
		case ac.timedOut && (claim.token == 0 || claim.abandoned):
			// The claim has survived this call's cancel, so a later call has taken over the wait. For a numbered
			// session, set Grant.Waiting to tell the caller that its claim is still queued.
			return link.Grant{Waiting: ac.session.numbered}, ac.acquireError(errNotGranted)
		case claim.abandoned:
			err = ac.proposeClaim(ctx, wire.Rejoin)
		case claim.token != 0:
			var lease time.Duration
			if lease, err = ac.srv.backend.leaseForGrant(ctx, ac); err == nil {
				return link.Grant{Token: claim.token, Slots: claim.permitIndexes, Lease: lease}, nil
			}
		case ac.session.numbered && ac.srv.LeaseClock() >= ac.renewalDue() && (claim.nonBlocking || ac.srv.LeaseClock() < ac.deadline):
			return link.Grant{Waiting: true}, ac.acquireError(errNotGranted)
		default:
			err = ac.wait(ctx, claim)
		}
	}
	if ac.proposed.requestSeq != 0 && !ac.session.numbered {
		ac.group.EnqueueUndo(ac.session.cancelCommand(ac.request.Name, ac.proposed))
	}
	return link.Grant{}, ac.acquireError(err)
}

// errNotGranted means that the call ends without a grant. The caller is told that the lock is held.
var errNotGranted = &rejectionError{lockfsm.CauseHeld}

// proposeClaim creates or finds the claim, and renews the session.
func (ac *acquireCall) proposeClaim(ctx context.Context, op wire.Op) error {
	o := &ac.request.Options
	c := ac.session.command(op, ac.request.Name, ac.number)
	c.Mode, c.Wait, c.MaxWaiters = uint8(o.Mode), ac.deadline > ac.start, uint64(o.MaxQueue)
	permits, semaphoreSize := uint64(o.Permits), uint64(o.Limit)
	c.Extras.Permits, c.Extras.Total, c.Extras.Delay, c.Extras.Value = permits, semaphoreSize, session.Milliseconds(o.Delay), o.Value
	ac.renewedAt, ac.nextRelayEntry = ac.srv.LeaseClock(), nil
	result, err := ac.srv.proposeForSession(ctx, ac.session, ac.group, c)
	// proposeForSession also renews the session in the other groups, and fails if the session has ended in one of them
	// or a group does not respond. The claim may exist all the same, so record it regardless of err.
	if result.requestSeq != 0 {
		ac.proposed = result
	}
	if rejection, ok := err.(*rejectionError); ok && rejection.cause == lockfsm.CauseNotFound { // there was nothing to rejoin
		return errNotGranted
	}
	return err
}

// claimEndedError returns the error for a call whose claim has ended without a grant.
func (ac *acquireCall) claimEndedError() error {
	if _, live := ac.srv.sessionStatus(ac.session); !live {
		return ac.request.RejectionError(errs.ErrSessionExpired)
	}
	return ac.acquireError(errNotGranted)
}

// renewalDue returns when the session must next be renewed. A call of a numbered session returns at that time, because
// only the caller may renew such a session.
func (ac *acquireCall) renewalDue() time.Duration {
	every := sessions.RenewEvery(ac.session.ttl)
	if ac.relayActivity != nil && !ac.session.numbered {
		// A due renewal is sent only after the relay's next entry (see mayRenew). An idle relay sends an entry only
		// when it renews its own lease in the slot. So halve this session's interval, to make its renewal due well
		// before that entry arrives.
		every /= 2
	}
	return ac.renewedAt + every
}

// mayRenew reports whether a due renewal may be sent. The connection of a crashed relay stays open until a timeout, so
// a forwarded wait is renewed only after the relay has sent another entry.
func (ac *acquireCall) mayRenew() bool {
	if ac.relayActivity == nil {
		return true
	}
	if ac.nextRelayEntry == nil {
		ac.nextRelayEntry = ac.relayActivity.Wait()
	}
	return proc.IsClosed(ac.nextRelayEntry)
}

// wait performs one step of waiting for a grant. It cancels the wait at the deadline, renews an unnumbered session and
// its wait when due, or sleeps until the next event.
//
// A non-blocking request ignores the deadline. It is queued only if another process has kept the lock cached after a
// release, and it waits for that process to report whether the lock is in use.
func (ac *acquireCall) wait(ctx context.Context, claim claimState) error {
	now := ac.srv.LeaseClock()
	switch {
	case now >= ac.deadline && !claim.nonBlocking:
		c := ac.session.cancelCommand(ac.request.Name, ac.proposed)
		// A cancel reuses the Wait field to mean "only if the claim is still waiting". So a grant that races with the
		// cancel survives, and this call can still report it.
		c.Wait = true
		ac.timedOut = true
		_, err := ac.group.propose(ctx, c)
		return err
	case now >= ac.renewalDue() && !ac.session.numbered && ac.mayRenew():
		_, err := ac.srv.proposeForSession(ctx, ac.session, ac.group, ac.session.command(wire.Renew, ac.request.Name, claim.seq))
		if err == nil {
			ac.renewedAt, ac.nextRelayEntry = now, nil
		}
		return err
	}
	delay := ac.renewalDue() - now
	switch {
	case ac.nextRelayEntry != nil:
		delay = ac.session.ttl
	case !ac.session.numbered:
		delay = ac.srv.untilRenewalBatch(ac.session.ttl, delay)
	}
	if !claim.nonBlocking {
		delay = min(delay, ac.deadline-now)
	}
	if !ac.srv.Sleep(delay, ac.wake, ctx.Done(), ac.nextRelayEntry) {
		return ac.srv.Err()
	}
	return nil
}

// undoLocked reverts a command that was applied after its caller hung up. The command either opened a session, or ran on
// behalf of one (wire.ForServiceSession). createdSeq identifies the claim that it created, and is 0 if there is none.
// The caller must hold srv.Mu.
func (g *serviceGroup) undoLocked(c *wire.Command, createdSeq uint64) {
	numbered := c.RequestSeq != 0 // only the caller may end a numbered claim
	if c.Op != wire.ForServiceSession {
		g.srv.backend.undoOpenLocked(g, c)
	} else if createdSeq != 0 && !numbered {
		g.EnqueueUndoLocked(serviceSession{id: c.Extras.Target}.cancelCommand(c.Name, commandResult{requestSeq: createdSeq, proposalID: c.Extras.CallID}))
	}
}

// acquireError converts a rejection by the state machine into the error for the caller. It returns other errors as is.
func (ac *acquireCall) acquireError(err error) error {
	rejection, ok := err.(*rejectionError)
	if !ok {
		return err
	}
	name := ac.request.Name
	err = ac.request.RejectionError(rejection.Unwrap())
	ac.group.Machine.View(func(state lockfsm.View) {
		switch rejection.cause {
		case lockfsm.CauseRequestEnded:
			err = errClaimEnded(name, ac.number)
		case lockfsm.CauseHeld:
			err = machine.HeldError(state, name, protocol.MaxHoldersReported)
		case lockfsm.CauseModeConflict, lockfsm.CauseLimitMismatch:
			if l := state.Queue(name); l != nil {
				err = &locktype.ModeError{
					Name: name, Mode: machine.ModeOf(l), Limit: int(l.Limit()),
					AskedMode: ac.request.Options.Mode, AskedLimit: ac.request.Options.Limit,
				}
			}
		}
	})
	return err
}

func errClaimEnded(name string, number uint64) error {
	return fmt.Errorf("acquire %q, number %d: %w", name, number, link.ErrClaimEnded)
}
