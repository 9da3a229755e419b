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

// newRelease validates the arguments of a release, and looks up its session. secret is the session's secret ID. c names
// the lock and, if the caller numbers its lock requests, the request to release. arrived is when the request reached
// the cluster, as a reading of the monotonic srv.LeaseClock.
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
	return releaseCall{h.srv.groupOf(c.Name), s, c, token, arrived}, s.checkClaimNumber(c)
}

// run serves the call on this replica. It proposes the release to the log of the lock's group, and waits until it is
// applied.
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

var errTokenMismatch = fmt.Errorf("%w: the claim with this number has another token, and was not released", errs.ErrNotHeld)

// A releaseCall is an in-flight request to end a claim (a hold on a lock, or a wait for it). It comes through the lock
// service, which serves clients in other languages. In a numbered session, the caller identifies each claim by a
// number, which is also the claim's sequence number (seq, requestSeq) in the state machine.
type releaseCall struct {
	group   *serviceGroup
	session serviceSession
	claim   link.Claim
	token   fencing.Token // 0 matches any token
	arrived time.Duration
}

func (r *releaseCall) propose(ctx context.Context, requestSeq uint64) error {
	_, err := r.group.propose(ctx, r.session.command(wire.Release, r.claim.Name, requestSeq))
	return err
}

// releaseByNumber releases a claim that the caller has numbered. It only checks that the token, if given, matches the
// claim, and leaves the rest to the state machine.
func (r *releaseCall) releaseByNumber(ctx context.Context) error {
	if r.token != 0 && r.group.findClaimOrLostHold(r.session, r.claim).token != r.token {
		if err := r.group.ReadBarrier(ctx); err != nil {
			return err
		}
		if found := r.group.findClaimOrLostHold(r.session, r.claim); found.seq != 0 && found.token != r.token {
			return errTokenMismatch
		}
	}
	return r.propose(ctx, r.claim.Number)
}

// findClaimOrLostHold is like findClaim, but falls back to a hold that was released by force and that the caller has
// not released yet. If there is neither, the result's seq is 0.
func (g *serviceGroup) findClaimOrLostHold(s serviceSession, c link.Claim) claimState {
	found := g.findClaim(s, c)
	if found.seq != 0 {
		return found
	}
	g.Machine.View(func(state lockfsm.View) {
		for _, l := range state.RevokedHolds(s.id) {
			if l.Name == c.Name && (!s.numbered || l.RequestSeq == c.Number) {
				found = claimState{seq: l.RequestSeq, token: l.Token}
			}
		}
	})
	return found
}
