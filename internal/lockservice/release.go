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

// hangUpTime is how long an ambiguous release waits for the server to notice that its caller has hung up. A process that
// was stopped finds the request in its socket, and the end of the connection behind it.
const hangUpTime = 5 * time.Millisecond

// newRelease checks the arguments of a release, and finds its session. arrived is when the request reached the cluster, by
// the lease clock.
func (h hosting) newRelease(
	ctx context.Context, secret string, c link.Claim, token fencing.Token, arrived time.Duration,
) (r hostedRelease, err error) {
	if err := check.ContextAndName(ctx, c.Name); err != nil {
		return r, err
	}
	s, err := h.find(ctx, secret)
	if err != nil {
		return r, err
	}
	return hostedRelease{h.srv.groupOf(c.Name), s, c, token, arrived}, s.check(c.Number)
}

// run serves the release from this service's state.
func (r *hostedRelease) run(ctx context.Context) (err error) {
	if r.session.numbered {
		err = r.byNumber(ctx)
	} else {
		err = r.byName(ctx)
	}
	switch {
	case !errors.Is(err, errs.ErrNotHeld):
		return err
	case r.session.numbered && r.token == 0:
		return fmt.Errorf("release %q, number %d: %w", r.claim.Name, r.claim.Number, errs.ErrNotHeld)
	}
	return fmt.Errorf("release %q, token %s: %w", r.claim.Name, r.token, err)
}

var errOtherToken = fmt.Errorf("%w: the claim with this number has another token, and goes on", errs.ErrNotHeld)

// A hostedRelease is a release of a hosted session that is under way here.
type hostedRelease struct {
	group   *serviceGroup
	session hostedSession
	claim   link.Claim
	token   fencing.Token // 0 for any
	arrived time.Duration
}

func (r *hostedRelease) end(ctx context.Context, hold uint64) error {
	_, err := r.group.speak(ctx, r.session.about(wire.Release, r.claim.Name, hold))
	return err
}

// byNumber leaves the decision to the state machine, but for a token that is not that of the claim.
func (r *hostedRelease) byNumber(ctx context.Context) error {
	if r.token != 0 && r.group.hostedOrLost(r.session, r.claim).token != r.token {
		if err := r.group.ReadBarrier(ctx); err != nil {
			return err
		}
		if own := r.group.hostedOrLost(r.session, r.claim); own.seq != 0 && own.token != r.token {
			return errOtherToken
		}
	}
	return r.end(ctx, r.claim.Number)
}

// byName ends the claim that the session had when the request arrived. This replica may have to see first what came to
// another one a moment ago. Without a token, or with one that readers share, what it sees much later may be the caller's next hold.
func (r *hostedRelease) byName(ctx context.Context) error {
	g, srv := r.group, r.group.srv
	for late := range 2 {
		if late == 1 {
			if err := g.ReadBarrier(ctx); err != nil {
				return err
			}
		}
		own := g.hostedOrLost(r.session, r.claim)
		if own.seq == 0 || r.token != 0 && r.token != own.token {
			continue
		}
		if r.token == 0 || own.shared {
			if srv.LeaseClock()-r.arrived > srv.ElectionTimeout/2 {
				return ErrDelayed
			}
			srv.Sleep(hangUpTime, ctx.Done())
		}
		if ctx.Err() != nil {
			return fmt.Errorf("release %q: %w", r.claim.Name, g.NoAnswer(ctx.Err()))
		}
		if err := r.end(ctx, own.seq); !errors.Is(err, errs.ErrNotHeld) {
			return err
		}
	}
	return errs.ErrNotHeld
}

// hostedOrLost is hosted, or else the hold that was forced out and not released yet.
func (g *serviceGroup) hostedOrLost(s hostedSession, c link.Claim) hostedClaim {
	own := g.hosted(s, c)
	if own.seq != 0 {
		return own
	}
	g.Machine.View(func(state lockfsm.View) {
		for _, l := range state.Lost(s.id) {
			if l.Name == c.Name && (!s.numbered || l.Hold == c.Number) {
				own = hostedClaim{seq: l.Hold, token: l.Token}
			}
		}
	})
	return own
}
