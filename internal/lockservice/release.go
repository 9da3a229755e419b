package lockservice

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// hangUpDelay is how long an ambiguous release waits for the server to notice that the caller has hung up. A server
// that resumes after a pause reads the request from its socket first, and only then sees that the connection was
// closed.
const hangUpDelay = 5 * time.Millisecond

// newRelease validates the arguments of a release, and looks up its session. arrived is when the request reached the
// cluster, by the lease clock.
func (h handler) newRelease(
	ctx context.Context, secret string, c link.Claim, token fencing.Token, arrived time.Duration,
) (r releaseCall, err error) {
	if err := check.ContextAndName(ctx, c.Name); err != nil {
		return r, err
	}
	s, err := h.findSession(ctx, secret)
	if err != nil {
		return r, err
	}
	return releaseCall{h.srv.groupOf(c.Name), s, c, token, arrived}, s.checkNumber(c.Number)
}

// run serves the release from this service's state.
func (r *releaseCall) run(ctx context.Context) (err error) {
	if r.session.numbered {
		err = r.releaseByNumber(ctx)
	} else {
		err = r.releaseByName(ctx)
	}
	switch {
	case !errors.Is(err, errs.ErrNotHeld):
		return err
	case r.session.numbered && r.token == 0:
		return fmt.Errorf("release %q, number %d: %w", r.claim.Name, r.claim.Number, errs.ErrNotHeld)
	}
	return fmt.Errorf("release %q, token %s: %w", r.claim.Name, r.token, err)
}

var errTokenMismatch = fmt.Errorf("%w: the claim with this number has another token, and goes on", errs.ErrNotHeld)

// A releaseCall is an in-flight request of a lock-service session to end a claim (a hold on a lock, or a wait for it).
type releaseCall struct {
	group   *serviceGroup
	session serviceSession
	claim   link.Claim
	token   fencing.Token // 0 matches any token
	arrived time.Duration
}

func (r *releaseCall) propose(ctx context.Context, hold uint64) error {
	_, err := r.group.propose(ctx, r.session.command(wire.Release, r.claim.Name, hold))
	return err
}

// releaseByNumber releases a claim that the caller has numbered. It only checks that the token, if given, matches the
// claim, and leaves the rest to the state machine.
func (r *releaseCall) releaseByNumber(ctx context.Context) error {
	if r.token != 0 && r.group.findClaimOrLostHold(r.session, r.claim).token != r.token {
		if err := r.group.ReadBarrier(ctx); err != nil {
			return err
		}
		if own := r.group.findClaimOrLostHold(r.session, r.claim); own.seq != 0 && own.token != r.token {
			return errTokenMismatch
		}
	}
	return r.propose(ctx, r.claim.Number)
}

// releaseByName ends the claim that the session had when the request arrived. This replica may first have to catch up
// with a call that another replica has just served. Without a token, or with a token that readers share, the request is
// ambiguous: a claim that is found much later may be the caller's next hold.
func (r *releaseCall) releaseByName(ctx context.Context) error {
	g, srv := r.group, r.group.srv
	for attempt := range 2 {
		if attempt == 1 {
			if err := g.ReadBarrier(ctx); err != nil {
				return err
			}
		}
		own := g.findClaimOrLostHold(r.session, r.claim)
		if own.seq == 0 || r.token != 0 && r.token != own.token {
			continue
		}
		if r.token == 0 || own.shared {
			if srv.LeaseClock()-r.arrived > srv.ElectionTimeout/2 {
				return ErrDelayed
			}
			srv.Sleep(hangUpDelay, ctx.Done())
		}
		if ctx.Err() != nil {
			return fmt.Errorf("release %q: %w", r.claim.Name, g.NoResponseError(ctx.Err()))
		}
		if err := r.propose(ctx, own.seq); !errors.Is(err, errs.ErrNotHeld) {
			return err
		}
	}
	return errs.ErrNotHeld
}

// findClaimOrLostHold is like findClaim, but falls back to a hold that was released by force and that the caller has
// not released yet.
func (g *serviceGroup) findClaimOrLostHold(s serviceSession, c link.Claim) claimState {
	own := g.findClaim(s, c)
	if own.seq != 0 {
		return own
	}
	g.Machine.View(func(state lockfsm.View) {
		for _, l := range state.Lost(s.id) {
			if l.Name == c.Name && (!s.numbered || l.RequestSeq == c.Number) {
				own = claimState{seq: l.RequestSeq, token: l.Token}
			}
		}
	})
	return own
}
