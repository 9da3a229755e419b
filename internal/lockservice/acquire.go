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
	abandoned   bool // the claim expires soon; only in an unnumbered session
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
	ac = &acquireCall{srv: h.srv, number: c.Number, start: h.srv.LeaseClock()}
	ac.deadline = ac.start + wait
	if ac.request, err = h.srv.local.Manager.CheckAcquire(ctx, []string{c.Name}, options); err != nil {
		return nil, err
	}
	if ac.session, err = h.findSession(ctx, secret); err != nil {
		return nil, err
	}
	return ac, ac.session.checkClaimNumber(c)
}

// acquire serves the call on this replica, by proposing a command to the log of the lock's group. With holdsOnly, a call
// of an unnumbered session can only confirm a hold that the session has.
func (h handler) acquire(ctx context.Context, holdsOnly bool, ac *acquireCall) (link.Grant, error) {
	if ac.tracked = h.trackSession(ac.session, false /* hasReservation */); ac.tracked == nil { // the session has ended
		return link.Grant{}, errUnknownSession
	}
	ac.group = h.srv.groupOf(ac.request.Name)
	ac.register()
	defer ac.unregister()
	if !ac.session.numbered {
		return ac.acquireByName(ctx, holdsOnly)
	}
	return ac.acquire(ctx)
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

	proposed commandResult // the command that created or found the claim
	timedOut bool          // the call has proposed to cancel its wait

	// These times are read from srv.LeaseClock, a monotonic clock.
	start     time.Duration // when the call arrived
	deadline  time.Duration // when the call stops waiting
	renewedAt time.Duration // when this call sent its renewal, which goes to every group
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

// acquire requests the lock, and watches the state machine for the outcome. The claim outlives the call, since only the
// caller knows whether it will repeat the call.
func (ac *acquireCall) acquire(ctx context.Context) (link.Grant, error) {
	if err := ac.reserveQuota(); err != nil {
		return link.Grant{}, ac.request.RejectionError(err)
	}
	err := ac.proposeClaim(ctx, wire.AcquireWithOptions)
	for err == nil {
		claim := ac.currentClaim()
		switch {
		case ctx.Err() != nil: // the caller has hung up
			err = fmt.Errorf("acquire %q: %w", ac.request.Name, ac.group.NoResponseError(ctx.Err()))
		case claim.seq != ac.proposed.requestSeq:
			return link.Grant{}, ac.claimEndedError()
		case claim.token != 0:
			return ac.grant(claim), nil
		case ac.timedOut: // the claim has survived this call's cancel, so a later call has taken over the wait
			return link.Grant{Waiting: true}, ac.acquireError(errNotGranted)
		case ac.srv.LeaseClock() >= ac.renewalDue() && (claim.nonBlocking || ac.srv.LeaseClock() < ac.deadline):
			return link.Grant{Waiting: true}, ac.acquireError(errNotGranted)
		default:
			err = ac.wait(ctx, claim)
		}
	}
	return link.Grant{}, ac.acquireError(err)
}

// grant describes a hold, with the lease that this call's renewal gives it.
func (ac *acquireCall) grant(hold claimState) link.Grant {
	return link.Grant{Token: hold.token, Slots: hold.permitIndexes, Lease: ac.srv.leaseOf(ac.session, ac.start, ac.renewedAt)}
}

// errNotGranted means that the call ends without a grant. The caller is told that the lock is held.
var errNotGranted = &rejectionError{lockfsm.CauseHeld}

// proposeClaim renews the session. op is wire.AcquireWithOptions, which finds or creates the claim, or wire.Rejoin, which
// only finds it.
func (ac *acquireCall) proposeClaim(ctx context.Context, op wire.Op) (err error) {
	o := &ac.request.Options
	c := ac.session.command(op, ac.request.Name, ac.number)
	c.Mode, c.Wait, c.MaxWaiters = uint8(o.Mode), ac.deadline > ac.start, uint64(o.MaxQueue)
	permits, semaphoreSize := uint64(o.Permits), uint64(o.Limit)
	c.Extras.Permits, c.Extras.Total, c.Extras.Delay, c.Extras.Value = permits, semaphoreSize, session.Milliseconds(o.Delay), o.Value
	ac.renewedAt = ac.srv.LeaseClock()
	ac.proposed, err = ac.srv.proposeForSession(ctx, ac.session, ac.group, c)
	if errors.Is(err, errs.ErrSessionExpired) {
		return errUnknownSession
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

// renewalDue returns when the session must next be renewed. A waiting call returns at that time, because only the caller
// may renew its session.
func (ac *acquireCall) renewalDue() time.Duration {
	return ac.renewedAt + sessions.RenewEvery(ac.session.ttl)
}

// wait performs one step of waiting for a grant. It cancels the wait at the deadline, or sleeps until the next event.
//
// A non-blocking request ignores the deadline. It is queued only if another process has kept the lock cached after a
// release, and it waits for that process to report whether the lock is in use.
func (ac *acquireCall) wait(ctx context.Context, claim claimState) error {
	now := ac.srv.LeaseClock()
	if now >= ac.deadline && !claim.nonBlocking {
		return ac.cancelWait(ctx)
	}
	delay := ac.renewalDue() - now
	if !claim.nonBlocking {
		delay = min(delay, ac.deadline-now)
	}
	if !ac.srv.Sleep(delay, ac.wake, ctx.Done()) {
		return ac.srv.Err()
	}
	return nil
}

// cancelWait withdraws the claim that this call has proposed. A grant that races with the cancel survives, so the call
// can still report it.
func (ac *acquireCall) cancelWait(ctx context.Context) error {
	c := ac.session.command(wire.Cancel, ac.request.Name, ac.proposed.requestSeq)
	// A Cancel reuses two fields. Wait means "only if the claim is still waiting", and MaxWaiters names the proposal.
	c.Wait, c.MaxWaiters = true, ac.proposed.proposalID
	ac.timedOut = true
	_, err := ac.group.propose(ctx, c)
	return err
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
