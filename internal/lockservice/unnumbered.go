package lockservice

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// In an unnumbered session, a request names only the lock, so a late copy of a Release can end a later hold. Only
// earlier releases open such sessions. This file lets one keep and release the locks that it has, so that an update
// costs it none. See "Sessions without numbers" in docs/design/clients.md.

// Open refuses to open an unnumbered session. Older instances forward this call, and older versions of package remote
// make it.
func (h handler) Open(ctx context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	if actsAsEarlierRelease(ctx) {
		return h.openSession(ctx, wire.OpenServiceSession, owner, ttl)
	}
	return "", 0, UnnumberedOpenError(owner, ttl)
}

// UnnumberedOpenError returns the refusal of an OpenSession without numbers, which shows the request to send instead.
func UnnumberedOpenError(owner string, ttl time.Duration) error {
	return check.Invalid("numbered", "false", "must be true, or a repeated Release could give a lock two holders: "+howToOpen(owner, ttl))
}

// unnumberedError returns the refusal of a call that needs a numbered session.
func (s serviceSession) unnumberedError() error {
	return check.Invalid("session", "opened without numbers", "can only keep and release the locks that it holds: "+howToOpen(s.owner, s.ttl))
}

func howToOpen(owner string, ttl time.Duration) string {
	fields := ""
	if owner != "" && wire.ValidText(owner, wire.MaxOwner) {
		fields += fmt.Sprintf(`"client":%s,`, jsonString(owner))
	}
	if ttl != 0 {
		fields += fmt.Sprintf(`"ttl_ms":%d,`, ttl.Milliseconds())
	}
	return `call OpenSession with {` + fields + `"numbered":true}, then send "number":1 with the first Acquire and its Release, ` +
		`"number":2 with the next, and so on`
}

// ErrPossibleDuplicate rejects an unnumbered request that may be a late duplicate.
var ErrPossibleDuplicate = fmt.Errorf("%w: the request was delayed, and could undo a later request of the same caller: retry", errs.ErrNoQuorum)

// acquireByName reports and renews the session's hold on the name. That is how a caller keeps a fast lock, and how it
// learns of a grant whose response was lost. The call never waits. It cancels a wait that it finds, which could otherwise
// become a hold of which the caller knows nothing.
//
// With holdsOnly, the call makes no claim, and fails with ErrPossibleDuplicate if there is no hold. holdsOnly is false
// if a replica of an earlier release has accepted the call, and forwarded it to this owner of a slot.
func (ac *acquireCall) acquireByName(ctx context.Context, holdsOnly bool) (link.Grant, error) {
	op := wire.AcquireWithOptions
	if holdsOnly {
		if err := ac.requireClaim(ctx); err != nil {
			return link.Grant{}, err
		}
		if ac.currentClaim().token == 0 {
			// Only the latest call to request a wait can end it at once. That request prolongs the wait, so the cancel
			// must follow even if the caller hangs up.
			var cancel context.CancelFunc
			ctx, cancel = ac.srv.Clock.WithTimeout(context.WithoutCancel(ctx), ac.session.ttl)
			defer cancel()
		}
		op = wire.Rejoin
	} else if err := ac.reserveQuota(); err != nil {
		return link.Grant{}, ac.request.RejectionError(err)
	}
	err := ac.proposeClaim(ctx, op)
	if err == nil && ac.currentClaim().token == 0 {
		err = ac.cancelWait(ctx)
	}
	// Do not adopt another claim, since the call that created it may withdraw it.
	claim := ac.currentClaim()
	isHeld := claim.seq == ac.proposed.requestSeq && claim.token != 0 && !claim.abandoned
	switch {
	case err != nil && err != errNotGranted:
		return link.Grant{}, ac.acquireError(err)
	case err == nil && isHeld:
		return ac.grant(claim), nil
	case holdsOnly:
		return link.Grant{}, ErrPossibleDuplicate
	}
	return link.Grant{}, ac.claimEndedError()
}

// requireClaim fails with ErrPossibleDuplicate if the session has no claim on the name. It catches up first, since
// another replica may have just made the claim.
func (ac *acquireCall) requireClaim(ctx context.Context) error {
	if ac.currentClaim().seq != 0 {
		return nil
	}
	if err := ac.group.ReadBarrier(ctx); err != nil {
		return err
	}
	if ac.currentClaim().seq == 0 {
		return ErrPossibleDuplicate
	}
	return nil
}

// hangUpCheckWait is how long an ambiguous release (see releaseByName) waits to learn whether its caller has already
// disconnected, which cancels its context. The wait is needed because a server that resumes after a pause reads the
// request from its socket first, and only then sees that the connection was closed.
const hangUpCheckWait = 5 * time.Millisecond

// releaseByName ends the claim that the session had when the request arrived. This replica may first have to catch up
// with a call that another replica has just served. Without a token, or with the token of a shared lock, which several
// holders may have, the request is ambiguous. If it was delayed, the caller may have timed out, retried and acquired
// the lock again, and the request would then end the new hold. So an ambiguous request fails if it is old, or if its
// caller has disconnected.
func (r *releaseCall) releaseByName(ctx context.Context) error {
	g, srv := r.group, r.group.srv
	for attempt := range 2 {
		if attempt == 1 {
			if err := g.ReadBarrier(ctx); err != nil {
				return err
			}
		}
		found := g.findClaimOrLostHold(r.session, r.claim)
		if found.seq == 0 || r.token != 0 && r.token != found.token {
			continue
		}
		if r.token == 0 || found.shared {
			if srv.LeaseClock()-r.arrived > srv.ElectionTimeout/2 {
				return ErrPossibleDuplicate
			}
			srv.Sleep(hangUpCheckWait, ctx.Done())
		}
		if ctx.Err() != nil {
			return fmt.Errorf("release %q: %w", r.claim.Name, g.NoResponseError(ctx.Err()))
		}
		if err := r.propose(ctx, found.seq); !errors.Is(err, errs.ErrNotHeld) {
			return err
		}
	}
	return errs.ErrNotHeld
}
