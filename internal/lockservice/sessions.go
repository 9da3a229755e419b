package lockservice

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// hosting serves sessions of processes that do not run this library. This replica counts what they use, and keeps nothing
// else of them: each call finds in the state machine what earlier ones have left, whichever replica they came to. The
// argument is in docs/design/clients.md.
type hosting struct {
	srv    *service
	caller *link.Caller
	relay  *proc.Broadcast // in a slot, signals each entry of the replica that relays the calls; nil if none does
}

// Open implements link.NumberedHosting for router, as do the other exported methods.
func (h hosting) Open(ctx context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	return h.openAs(ctx, wire.OpenService, owner, ttl)
}

func (h hosting) OpenNumbered(ctx context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	return h.openAs(ctx, wire.OpenNumbered, owner, ttl)
}

func (h hosting) openAs(ctx context.Context, op wire.Op, owner string, ttl time.Duration) (string, time.Duration, error) {
	srv := h.srv
	ttl = cmp.Or(ttl, srv.SessionTTL).Truncate(time.Millisecond)
	if err := check.TTL(ttl, srv.ElectionTimeout); err != nil {
		value, rule, _ := strings.Cut(err.Error(), ": ")
		return "", 0, check.Invalid("TTL", value, rule)
	}
	if !wire.ValidText(owner, wire.MaxOwner) {
		return "", 0, check.Invalid("Owner", check.Quote(owner), fmt.Sprintf("must be UTF-8 of at most %d bytes", wire.MaxOwner))
	}
	if err := h.enter(ctx); err != nil {
		return "", 0, err
	}
	secret := rand.Text()
	s, err := h.open(ctx, wire.Command{Op: op, TTL: session.Milliseconds(ttl), Owner: owner, Extras: &wire.Extras{Key: h.key(secret)}})
	if h.use(s, true); err != nil {
		return "", 0, err
	}
	return secret, sessions.Trust(ttl), nil
}

// open opens a session in every group: in the first, which gives the client its number, and then in the others at once. If one
// of them fails, nothing is left in the others.
func (h hosting) open(ctx context.Context, c wire.Command) (s hostedSession, err error) {
	defer func() {
		if errors.Is(err, errs.ErrSessionExpired) {
			err = errOpenDelayed
		}
	}()
	groups := h.srv.groups
	if err := groups[0].openHosted(ctx, c); err != nil {
		return s, err
	}
	if s.id = groups[0].Client(c.Extras.Key); s.id.IsZero() {
		return s, errNotHosted
	}
	s.id.Seq, c.Replica = 1, s.id.Replica
	faults := make([]error, len(groups))
	err = proc.Parallel(groups[1:], func(g *serviceGroup) error {
		faults[g.Index] = g.openHosted(ctx, c)
		return faults[g.Index]
	})
	if err == nil {
		return s, nil
	}
	for i, g := range groups {
		if faults[i] == nil {
			g.Revert(s.about(wire.Close, "", 0))
		}
	}
	return hostedSession{}, err
}

// errOpenDelayed is the error of a session that expired before this replica saw it in a group, or whose number a group refuses
// because it has forgotten a higher one. The caller has no session yet, so it is told to retry.
var errOpenDelayed = fmt.Errorf("%w: opening the session took too long: retry", errs.ErrNoQuorum)

// openHosted opens a session in one group, under a new client number if c has none.
func (g *serviceGroup) openHosted(ctx context.Context, c wire.Command) error {
	if err := g.srv.tier.awaitLevel(ctx, g, c.Op == wire.OpenNumbered); err != nil {
		return err
	}
	if c.Replica != 0 {
		_, err := g.speak(ctx, c)
		return err
	}
	for {
		var expected uint64
		expected, c.Replica = g.nextClient()
		_, err := g.speak(ctx, c)
		if refusal, ok := errors.AsType[*hostedRefusal](err); !ok || refusal.why != lockfsm.CauseUnknownProcess {
			return err
		}
		if next, _ := g.nextClient(); next == expected { // else another client took the number first
			return err
		}
	}
}

func (g *serviceGroup) nextClient() (next, request uint64) {
	g.Machine.View(func(state lockfsm.View) { next, request = state.NextClient() })
	return next, request
}

// use returns what is counted of a session here, or nil if it has ended. If it is new, its guest has a place for it already.
func (h hosting) use(s hostedSession, isNew bool) (u *hostedUse) {
	srv, first := h.srv, false
	srv.groups[0].Machine.View(func(state lockfsm.View) {
		srv.Mu.Lock()
		defer srv.Mu.Unlock()
		g := srv.tenants.GetLocked(h.caller)
		u = srv.hosted[s.id.Replica]
		if first = u == nil && state.Registry().Session(s.id) != nil; first {
			u = &hostedUse{Usage: g.NewUsage(), opened: isNew, calls: make(map[link.Claim][]*hostedCall)}
			if srv.hosted == nil {
				srv.hosted = make(map[uint64]*hostedUse)
			}
			srv.hosted[s.id.Replica] = u
			g.Served++
			g.AddClientLocked(sessions.ID{Replica: s.id.Replica, Epoch: wire.ServiceEpoch})
		} else if isNew {
			g.Opened--
			srv.tenants.RemoveIfIdleLocked(g)
		}
	})
	if first && !isNew && u.HasQuotas() {
		for _, g := range srv.groups {
			g.Machine.Update(func() {
				srv.Mu.Lock()
				defer srv.Mu.Unlock()
				g.recountHostedLocked(s.id.Replica)
			})
		}
	}
	return u
}

// awaitLevel returns nil if the group has a feature level. This replica may have to catch up first.
func (g *serviceGroup) awaitLevel(ctx context.Context, level byte, feature string) error {
	if g.Level() >= level {
		return nil
	}
	if err := g.ReadBarrier(ctx); err != nil {
		return err
	}
	return g.AwaitLevel(ctx, level, feature)
}

// key is what the state machine knows a hosted session by. It is never that of a client, which has a secret too, and
// another one for each caller.
func (h hosting) key(secret string) [16]byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "hosted session %q of %q", secret, h.caller.Name))
	return [16]byte(sum[:16])
}

// A spoken is a command for a hosted session that was applied.
type spoken struct {
	hold uint64 // which claim it was about
	call uint64 // its number among the calls of this replica
}

// speak has the cluster do something for a hosted session.
func (g *serviceGroup) speak(ctx context.Context, c wire.Command) (spoken, error) {
	for {
		more := *c.Extras
		c.Extras = &more
		a, err := g.Exchange(ctx, c.Name, c)
		switch {
		case err != nil:
			return spoken{}, err
		case a.Cause == 0:
			return spoken{a.Hold, more.Call}, nil
		case a.Cause != lockfsm.CauseGap:
			return spoken{}, &hostedRefusal{a.Cause}
		}
		// It was applied, and a snapshot hid the answer. Without a number, a second Take could follow the caller's release.
		if wire.Op(more.Kind) == wire.Take && c.Hold == 0 && g.Level() >= lockfsm.NumberedLevel {
			c.Extras = new(more)
			c.Extras.Kind = uint8(wire.Rejoin)
		}
	}
}

// A hostedRefusal is the state machine's answer to a hosted session.
type hostedRefusal struct{ why lockfsm.Cause }

func (r *hostedRefusal) Error() string { return machine.ErrorOf(r.why).Error() }

func (r *hostedRefusal) Unwrap() error { return machine.ErrorOf(r.why) }

// find returns a session. What this replica does not know may have been opened through another one a moment ago.
func (h hosting) find(ctx context.Context, secret string) (s hostedSession, err error) {
	if secret == "" {
		return s, check.Invalid("session_id", `""`, "must be that of an open session")
	}
	g := h.srv.groups[0]
	if err := g.srv.tier.awaitLevel(ctx, g, false); err != nil {
		return s, err
	}
	for late := range 2 {
		if late == 1 {
			if err := g.ReadBarrier(ctx); err != nil {
				return s, err
			}
		}
		g.Machine.View(func(state lockfsm.View) {
			id := state.Client(h.key(secret))
			id.Seq = 1
			if known := state.Registry().Session(id); known != nil {
				s = hostedSession{id, known.TTL, known.Owner, state.Numbered(id)}
			}
		})
		if s.ttl != 0 {
			return s, nil
		}
	}
	return s, errNotHosted
}

var errNotHosted = fmt.Errorf("%w, was closed or never opened: open a new one", errs.ErrSessionExpired)

// ErrDelayed refuses a request without a number that may be a late copy.
var ErrDelayed = fmt.Errorf("%w: the request was delayed, and could undo what its caller has done since: repeat it", errs.ErrNoQuorum)

func (h hosting) KeepAlive(ctx context.Context, secret string) (time.Duration, error) {
	lease, lost, err := h.Renew(ctx, secret)
	if len(lost) > 0 {
		return 0, errForcedOut(lost)
	}
	return lease, err
}

func (h hosting) Renew(ctx context.Context, secret string) (time.Duration, []link.Claim, error) {
	begun := h.srv.LeaseClock()
	s, err := h.find(ctx, secret)
	if err != nil {
		return 0, nil, err
	}
	h.srv.Sleep(h.srv.untilRound(s.ttl, 0), ctx.Done())
	sent := h.srv.LeaseClock()
	if _, err := h.srv.speakInAll(ctx, s, nil, s.about(wire.Renew, "", 0)); err != nil {
		return 0, nil, err
	}
	lost, live := h.srv.lostHolds(s)
	switch {
	case !live: // it has ended since the renewal, and the list of its losses with it
		return 0, nil, errNotHosted
	case len(lost) > 0 && !s.numbered:
		return 0, nil, errForcedOut(lost)
	}
	return h.srv.leaseOf(s, begun, sent), lost, nil
}

// lostHolds returns the holds of a session that were forced out and not released yet, and whether it lives in all groups.
func (srv *service) lostHolds(s hostedSession) (lost []link.Claim, live bool) {
	live = true
	for _, g := range srv.groups {
		g.Machine.View(func(state lockfsm.View) {
			live = live && state.Registry().Session(s.id) != nil
			for _, l := range state.Lost(s.id) {
				lost = append(lost, link.Claim{Name: l.Name, Number: l.Hold})
			}
		})
	}
	return lost, live
}

// errForcedOut tells a caller of a loss that no answer of its session can name.
func errForcedOut(lost []link.Claim) error {
	what := "a lock"
	if len(lost) > 0 {
		what = strconv.Quote(lost[0].Name)
	}
	return fmt.Errorf("%w: an operator released %s by force: stop using it, and release it, or the session is not renewed",
		errs.ErrNotHeld, what)
}

// untilRound returns how long it is from a moment to come to the next round. Renewals of many sessions share an
// entry that way.
func (srv *service) untilRound(ttl, from time.Duration) time.Duration {
	round := min(ttl/32, srv.ElectionTimeout/8)
	return from + round - (srv.Age()+from)%round
}

// speakInAll does something for the session in one group, and renews it in all others: its caller has one lease for
// whatever it holds. With no group, it says the same in all.
func (srv *service) speakInAll(ctx context.Context, s hostedSession, in *serviceGroup, c wire.Command) (said spoken, err error) {
	err = proc.Parallel(srv.groups, func(g *serviceGroup) (err error) {
		switch in {
		case g:
			said, err = g.speak(ctx, c)
		case nil:
			_, err = g.speak(ctx, c)
		default:
			_, err = g.speak(ctx, s.about(wire.Renew, "", 0))
		}
		return err
	})
	if errors.Is(err, errs.ErrRevoked) {
		lost, _ := srv.lostHolds(s)
		err = errForcedOut(lost)
	}
	return said, err
}

// leaseOf returns for how long the caller may rely on the session, counted from before it sent a request that came when the call
// began. This replica sent the last renewal later.
func (srv *service) leaseOf(s hostedSession, begun, sent time.Duration) time.Duration {
	return srv.tier.limitLease(sessions.Trust(s.ttl)+session.DiscountDrift(sent-begun), begun)
}

// close closes a session in all groups.
func (h hosting) close(ctx context.Context, secret string) error {
	s, err := h.find(ctx, secret)
	if err == nil {
		_, err = h.srv.speakInAll(ctx, s, nil, s.about(wire.Close, "", 0))
	}
	return err
}

// A hostedSession is one of them, as the state machine has it.
type hostedSession struct {
	id       sessions.ID
	ttl      time.Duration
	owner    string
	numbered bool
}

// about is a command for the session.
func (s hostedSession) about(op wire.Op, name string, hold uint64) wire.Command {
	return wire.Command{Op: wire.OnBehalf, Name: name, Hold: hold, Extras: &wire.Extras{Target: s.id, Kind: uint8(op)}}
}

// check returns an error unless a call has a number exactly if its session is numbered.
func (s hostedSession) check(number uint64) error {
	switch {
	case s.numbered && number == 0:
		return check.Invalid("number", "0",
			"must be 1 or more in a numbered session: a new claim takes the next number, and its repeats and its Release carry the same one")
	case !s.numbered && number != 0:
		return check.Invalid("number", fmt.Sprint(number), `needs a session that was opened with "numbered": true`)
	}
	return nil
}

// cancel is the command by which a call takes back what it has asked for.
func (s hostedSession) cancel(name string, asked spoken) wire.Command {
	c := s.about(wire.Cancel, name, asked.hold)
	c.Limit = asked.call
	return c
}
