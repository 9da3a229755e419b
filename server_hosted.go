package quorumlock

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
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// hostedLevel is the lowest feature level that knows hosted sessions.
const hostedLevel = 7

// hosting serves sessions of processes that do not run this library. This replica counts what they use, and keeps nothing
// else of them: each call finds in the state machine what earlier ones have left, whichever replica they came to. The
// argument is in docs/design/hosted-sessions.md.
type hosting struct {
	n      *server
	caller *link.Caller
}

// hosting returns the hosted sessions of a caller.
func (n *server) hosting(caller *link.Caller) link.NumberedHosting { return hosting{n, caller} }

// A hostedSession is one of them, as the state machine has it.
type hostedSession struct {
	id       sessions.ID
	ttl      time.Duration
	owner    string
	numbered bool
}

// Open implements link.NumberedHosting, as all exported methods of hosting.
func (h hosting) Open(ctx context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	return h.openAs(ctx, wire.OpenHosted, owner, ttl)
}

func (h hosting) OpenNumbered(ctx context.Context, owner string, ttl time.Duration) (string, time.Duration, error) {
	return h.openAs(ctx, wire.OpenNumbered, owner, ttl)
}

func (h hosting) openAs(ctx context.Context, op wire.Op, owner string, ttl time.Duration) (string, time.Duration, error) {
	n := h.n
	ttl = cmp.Or(ttl, n.SessionTTL).Truncate(time.Millisecond)
	if err := checkTTL(ttl, n.ElectionTimeout); err != nil {
		value, rule, _ := strings.Cut(err.Error(), ": ")
		return "", 0, newInvalid("TTL", value, rule)
	}
	if !wire.ValidText(owner, wire.MaxOwner) {
		return "", 0, newInvalid("Owner", shortened(owner), fmt.Sprintf("must be UTF-8 of at most %d bytes", wire.MaxOwner))
	}
	if err := h.enter(ctx); err != nil {
		return "", 0, err
	}
	secret := rand.Text()
	s, err := h.open(ctx, wire.Command{Op: op, TTL: milliseconds(ttl), Owner: owner, More: &wire.More{Storage: h.key(secret)}})
	if h.use(s, true); err != nil {
		return "", 0, err
	}
	return secret, sessions.Trust(ttl), nil
}

// open opens a session in every group. The first one gives the client its number. If one of them does not, nothing is left
// in the others.
func (h hosting) open(ctx context.Context, c wire.Command) (s hostedSession, err error) {
	for i, g := range h.n.groups {
		if err = g.canHost(ctx, c.Op == wire.OpenNumbered); err == nil {
			c.Replica = s.id.Replica
			err = g.openHosted(ctx, c)
		}
		if err != nil {
			for _, before := range h.n.groups[:i] {
				before.takeBack(s.about(wire.Close, "", 0))
			}
			return hostedSession{}, err
		}
		s.id = g.client(c.More.Storage)
		s.id.Seq = 1
	}
	return s, nil
}

// openHosted opens a session in one group, under a new client number if c has none.
func (g *serverGroup) openHosted(ctx context.Context, c wire.Command) error {
	if c.Replica != 0 {
		_, err := g.speak(ctx, c)
		return err
	}
	for {
		var expected uint64
		expected, c.Replica = g.nextClient()
		_, err := g.speak(ctx, c)
		if refusal, ok := errors.AsType[*hostedRefusal](err); !ok || refusal.why != lockfsm.CauseStranger {
			return err
		}
		if next, _ := g.nextClient(); next == expected { // else another client took the number first
			return err
		}
	}
}

// use returns what is counted of a session here, or nil if it has ended. If it is new, its guest has a place for it already.
func (h hosting) use(s hostedSession, isNew bool) (u *hostedUse) {
	n, first := h.n, false
	n.groups[0].fsm.view(func(state lockfsm.View) {
		n.mu.Lock()
		defer n.mu.Unlock()
		g := n.guestLocked(h.caller)
		u = n.hosted[s.id.Replica]
		if first = u == nil && state.Registry().Session(s.id) != nil; first {
			u = &hostedUse{tally: g.newTally(), opened: isNew, calls: make(map[string][]*hostedCall)}
			if n.hosted == nil {
				n.hosted = make(map[uint64]*hostedUse)
			}
			n.hosted[s.id.Replica] = u
			g.served++
		} else if isNew {
			g.opened--
			n.forgetGuestLocked(g)
		}
	})
	if first && !isNew && u.quotas != nil {
		for _, g := range n.groups {
			g.fsm.change(func() {
				n.mu.Lock()
				defer n.mu.Unlock()
				g.recountHostedLocked(s.id.Replica)
			})
		}
	}
	return u
}

// canHost returns nil if all replicas know hosted sessions, or numbered ones. This one may have to catch up first.
func (g *serverGroup) canHost(ctx context.Context, numbered bool) error {
	level, feature := byte(hostedLevel), "sessions over the wire"
	if numbered {
		if g.n.cfg.slot != nil { // the session shows that the cluster has the level, and the entry raises that of the slot
			return nil
		}
		level, feature = lockfsm.NumberedLevel, "numbered sessions"
	}
	if g.level() >= level {
		return nil
	}
	if err := g.consult(ctx); err != nil {
		return err
	}
	return g.awaitLevel(ctx, level, feature)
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
func (g *serverGroup) speak(ctx context.Context, c wire.Command) (spoken, error) {
	for {
		more := *c.More
		c.More = &more
		a, err := g.exchange(ctx, c.Name, c)
		switch {
		case err != nil:
			return spoken{}, err
		case a.why == 0:
			return spoken{a.hold, more.Call}, nil
		case a.why != lockfsm.CauseGap:
			return spoken{}, &hostedRefusal{a.why}
		}
		// It was applied, and a snapshot hid the answer. Without a number, a second Take could follow the caller's release.
		if wire.Op(more.What) == wire.Take && c.Hold == 0 && g.level() >= lockfsm.NumberedLevel {
			c.More = new(more)
			c.More.What = uint8(wire.Rejoin)
		}
	}
}

// A hostedRefusal is the state machine's answer to a hosted session.
type hostedRefusal struct{ why lockfsm.Cause }

func (r *hostedRefusal) Error() string { return errorOf(r.why).Error() }

func (r *hostedRefusal) Unwrap() error { return errorOf(r.why) }

// find returns a session. What this replica does not know may have been opened through another one a moment ago.
func (h hosting) find(ctx context.Context, secret string) (s hostedSession, err error) {
	if secret == "" {
		return s, newInvalid("session_id", `""`, "must be that of an open session")
	}
	g := h.n.groups[0]
	if err := g.canHost(ctx, false); err != nil {
		return s, err
	}
	for late := range 2 {
		if late == 1 {
			if err := g.consult(ctx); err != nil {
				return s, err
			}
		}
		g.fsm.view(func(state lockfsm.View) {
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

var errNotHosted = fmt.Errorf("%w, was closed or never opened: open a new one", ErrSessionExpired)

// errDelayed refuses a request without a number that may be a late copy.
var errDelayed = fmt.Errorf("%w: the request was delayed, and could undo what its caller has done since: repeat it", ErrNoQuorum)

// about is a command for the session.
func (s hostedSession) about(op wire.Op, name string, hold uint64) wire.Command {
	return wire.Command{Op: wire.OnBehalf, Name: name, Hold: hold, More: &wire.More{Who: s.id, What: uint8(op)}}
}

// check returns an error unless a call has a number exactly if its session is numbered.
func (s hostedSession) check(number uint64) error {
	switch {
	case s.numbered && number == 0:
		return newInvalid("number", "0", "must be 1 or more in a numbered session: a new claim takes the next number, and its repeats and its Release carry the same one")
	case !s.numbered && number != 0:
		return newInvalid("number", fmt.Sprint(number), `needs a session that was opened with "numbered": true`)
	}
	return nil
}

func (h hosting) KeepAlive(ctx context.Context, secret string) (time.Duration, error) {
	lease, lost, err := h.Renew(ctx, secret)
	if len(lost) > 0 {
		return 0, errForcedOut(lost)
	}
	return lease, err
}

func (h hosting) Renew(ctx context.Context, secret string) (time.Duration, []link.Claim, error) {
	begun := h.n.trust()
	s, err := h.find(ctx, secret)
	if err != nil {
		return 0, nil, err
	}
	h.n.later(h.n.untilRound(s.ttl, 0), ctx.Done())
	sent := h.n.trust()
	if _, err := h.n.speakInAll(ctx, s, nil, s.about(wire.Renew, "", 0)); err != nil {
		return 0, nil, err
	}
	lost, live := h.n.lostHolds(s)
	switch {
	case !live: // it has ended since the renewal, and the list of its losses with it
		return 0, nil, errNotHosted
	case len(lost) > 0 && !s.numbered:
		return 0, nil, errForcedOut(lost)
	}
	return h.n.leaseOf(s, begun, sent), lost, nil
}

// lostHolds returns the holds of a session that were forced out and not released yet, and whether it lives in all groups.
func (n *server) lostHolds(s hostedSession) (lost []link.Claim, live bool) {
	live = true
	for _, g := range n.groups {
		g.fsm.view(func(state lockfsm.View) {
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
	return fmt.Errorf("%w: an operator released %s by force: stop using it, and release it, or the session is not renewed", ErrNotHeld, what)
}

// untilRound returns how long it is from a moment to come to the next round. Renewals of many sessions share an
// entry that way.
func (n *server) untilRound(ttl, from time.Duration) time.Duration {
	round := min(ttl/32, n.ElectionTimeout/8)
	return from + round - (n.age()+from)%round
}

// speakInAll does something for the session in one group, and renews it in all others: its caller has one lease for
// whatever it holds. With no group, it says the same in all.
func (n *server) speakInAll(ctx context.Context, s hostedSession, in *serverGroup, c wire.Command) (said spoken, err error) {
	err = atOnce(n.groups, func(g *serverGroup) (err error) {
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
	if errors.Is(err, ErrRevoked) {
		lost, _ := n.lostHolds(s)
		err = errForcedOut(lost)
	}
	return said, err
}

// leaseOf returns for how long the caller may rely on the session, counted from before it sent a request that came when the call
// began. This replica sent the last renewal later. The owner of a slot can promise nothing beyond the time for which it owns that.
func (n *server) leaseOf(s hostedSession, begun, sent time.Duration) time.Duration {
	lease := sessions.Trust(s.ttl) + trusted(sent-begun)
	if own := n.cfg.slot; own != nil {
		now := n.trust()
		lease = max(min(lease, trusted(now-begun+own.left())), 0)
	}
	return lease
}

// Close asks the slots also if the session has ended: this may be the repeat of a call that did not reach them all.
func (h hosting) Close(ctx context.Context, secret string) error {
	s, err := h.find(ctx, secret)
	if err == nil {
		_, err = h.n.speakInAll(ctx, s, nil, s.about(wire.Close, "", 0))
	}
	if h.n.cfg.slots != nil && (err == nil || errors.Is(err, ErrSessionExpired)) {
		return cmp.Or(h.closeInSlots(ctx, secret), err)
	}
	return err
}

// hostedPage is how many locks a caller is shown at once.
const hostedPage = 1000

func (h hosting) Page(ctx context.Context, prefix, after string) (any, error) {
	page := make([]LockInfo, 0, hostedPage)
	for l, err := range h.n.cfg.reader.ListAfter(ctx, prefix, after) {
		if err != nil {
			return nil, err
		}
		if page = append(page, l); len(page) == hostedPage {
			break
		}
	}
	return page, nil
}
