package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
)

// A hosted caller has one session of the lock service, and keeps the rules of remote/README.md. The world's mutex guards its fields.
// One without numbers is in the midst of an update. It gets its session and its locks from replicas that act as an earlier release,
// and keeps and releases them through the present code.
type hosted struct {
	*world
	life     *life
	id       string
	ttl      time.Duration
	numbered bool
	silent   bool // it has crashed, and its connections stay open
	last     uint64
	claims   []*hostedClaim // that are not settled

	renewNow chan struct{} // has a token when a grant has come with a short lease
	renewsAt int           // at which replica; of keepAlive alone
}

// A hostedClaim is what a caller knows of a claim.
type hostedClaim struct {
	*Claim
	number uint64
	lease  moment // until when it may rely on the hold
	lost   error  // what it was told, if the hold was lost
	ctx    context.Context
	end    context.CancelFunc // wakes the worker that uses it
}

func (w *world) startHosted(p *process) {
	l := w.newLife(p)
	s := &hosted{world: w, life: l, ttl: pick(l.dice, w.TTL, w.longestTTL()), renewNow: make(chan struct{}, 1)}
	l.hosted = s
	open := map[string]any{"client": l.Name, "ttl_ms": s.ttl.Milliseconds(), "numbered": p.kind == kindNumbered}
	a := s.repeat(l.dice, call{method: "OpenSession", body: open, earlier: p.kind == kindUnnumbered})
	if a.Code != "" {
		if w.ctx.Err() == nil {
			w.surprise("%s: OpenSession: %s %s", l.Name, a.Code, a.Message)
		}
		return
	}
	if a.Numbered != (p.kind == kindNumbered) {
		w.surprise("%s: OpenSession answers numbered: %v", l.Name, a.Numbered)
	}
	w.note(func() { s.id, s.numbered, l.Ready, p.life = a.Session, a.Numbered, w.now(), l })
	renewals := l.dice.fork()
	w.background.Go(func() { s.keepAlive(renewals) })
	for i := w.workersOf(l); i > 0 && !w.over(); i-- {
		d := l.dice.fork()
		w.busy.Go(func() {
			for name := ""; pause(l.ctx, d.upTo(pick(d, w.Election/8, 2*w.Election))) && !w.over(); {
				name = w.drawName(d, name)
				s.lock(d, name, w.drawTerms(d, l.Kind, name), w.drawKeep(d))
			}
		})
	}
}

func (w *world) stopHosted(p *process, d dice) {
	switch l := read(w, &p.life); {
	case l == nil:
	case d.chance(.4):
		l.hosted.close(d)
	case w.endLife(l, byCrash):
		w.note(func() { l.hosted.silent, l.Gone = d.chance(.7), w.now() })
		l.stop()
	}
}

// close stops relying on anything, and closes the session.
func (s *hosted) close(d dice) {
	if !s.endLife(s.life, byShutdown) {
		return
	}
	var names []string
	s.note(func() {
		for _, c := range s.claims {
			names = append(names, c.Name)
		}
	})
	s.life.stop()
	closer := &hosted{world: s.world, life: &life{Life: s.life.Life, ctx: s.ctx, hosted: s}}
	a := closer.repeat(d, call{method: "CloseSession", body: map[string]any{"session_id": s.id}, patience: 3 * s.Election})
	s.note(func() { s.life.Gone, s.life.Clean = s.now(), a.Code == "" })
	for _, name := range names { // what is left would end with its lease before the observer comes by
		if pause(s.ctx, d.upTo(s.Election/2)) {
			if l := s.anyLiving(d, kindReplica); l != nil {
				s.look(l, name)
			}
		}
	}
}

// expire ends a session that the service does not know, and opens the next.
func (s *hosted) expire() {
	if !s.endLife(s.life, byExpiry) {
		return
	}
	s.note(func() {
		s.life.Gone = s.now()
		for _, c := range s.claims {
			if !c.fast() {
				c.lost = errors.New("the session is over")
			}
		}
	})
	s.life.stop()
	s.background.Go(func() {
		p := s.life.process
		p.take()
		defer p.give()
		if read(s.world, &p.life) == nil && s.ctx.Err() == nil {
			s.startHosted(p)
		}
	})
}

// call makes one call about the session.
func (s *hosted) call(d dice, c call) answer {
	if c.patience == 0 {
		c.patience = s.Election
		if c.method != "KeepAlive" { // which has to try another replica while the lease lasts
			c.patience = pick(d, s.Election, 3*s.Election)
		}
	}
	a := s.send(d, s.life, c)
	switch {
	case a.Code == "not_found" && c.method != "CloseSession":
		s.expire()
	case a.needsNumbers() && s.life.Kind == kindUnnumbered:
	case a.Code == "internal", a.Code == "invalid_argument", a.Code == "unknown":
		s.surprise("%s: %s: %s: %s", s.life.Name, c.method, a.Code, a.Message)
	}
	return a
}

// repeat makes a call until it is answered, the life is over, or no fault can explain it.
func (s *hosted) repeat(d dice, c call) answer {
	for since := s.now(); ; {
		a := s.callInTurn(d, c)
		if !a.unknown() || s.calmForAMinute(since) || !pause(s.life.ctx, d.upTo(s.Election/8)) {
			return a
		}
	}
}

func (s *hosted) leaseOf(a answer) moment {
	return a.sent + s.life.process.clock.Truly(time.Duration(a.Lease)*time.Millisecond)
}

// keepAlive renews the session, and with it the strict holds that the caller had when it sent the request.
func (s *hosted) keepAlive(d dice) {
	for next := s.ttl / 4; s.awaitRenewal(next - d.upTo(time.Millisecond)); {
		a := s.repeat(d, call{method: "KeepAlive", body: map[string]any{"session_id": s.id}, renewal: true})
		next = a.sent + s.ttl/4 - s.now()
		s.note(func() {
			for _, c := range s.claims {
				named := slices.ContainsFunc(a.Lost, func(l lostHold) bool { return l.Number.String() == fmt.Sprint(c.number) })
				switch {
				case c.Granted == 0 || c.Granted > a.sent || c.fast() || c.Outcome != "" || c.lost != nil:
				case named || a.Code == "failed_precondition": // without numbers it does not say which
					c.lost = errors.New("KeepAlive says so")
					c.end()
				case a.Code == "" && s.now() < c.lease:
					c.lease, c.Prolonged = max(c.lease, s.leaseOf(a)), a.sent
				}
			}
		})
	}
}

// lock makes one claim, and keeps the hold for a while.
func (s *hosted) lock(d dice, name string, t Terms, keep time.Duration) {
	if !s.numbered {
		t.Wait = 0 // only the code of an earlier release could serve its wait
	}
	c := s.newClaim(name, t)
	if c == nil {
		return
	}
	defer s.forget(c)
	a, certain := s.acquire(d, c)
	if !a.Granted {
		s.conclude([]*Claim{c.Claim}, refused, fmt.Errorf("%s %s", a.Code, a.Message))
		s.note(func() { c.TimedOut = a.Code == "" })
		if certain {
			// Without numbers, a try does not wait to learn that a lock which lingers is free.
			s.note(func() { c.Freed, c.Busy = s.now(), c.Wait == 0 && s.numbered })
		} else {
			s.release(d, c, false)
		}
		return
	}
	token, _ := strconv.ParseUint(a.Token.String(), 10, 64)
	s.note(func() {
		c.Granted, c.Token, c.LastToken, c.Slots = s.now(), fencing.Token(token), fencing.Token(token), a.Slots
		c.lease, c.Prolonged = s.leaseOf(a), a.sent
	})
	s.renewIfShort(s.leaseOf(a))
	switch how := s.use(d, c, keep); {
	case how == withLife:
	case how == dropped:
		pause(s.life.ctx, 8*s.Election) // nor does it ask for the name again
	default:
		s.release(d, c, how == released && d.chance(.5))
	}
}

// newClaim returns nil if the session may not have another claim on the name.
func (s *hosted) newClaim(name string, t Terms) *hostedClaim {
	c, free := new(hostedClaim), false
	c.ctx, c.end = context.WithCancel(s.life.ctx)
	s.note(func() {
		if free = s.numbered || !slices.ContainsFunc(s.claims, func(other *hostedClaim) bool { return other.Name == name }); free {
			s.last++
			c.Claim, c.number, s.claims = &Claim{Name: name}, s.last, append(s.claims, c)
		}
	})
	if !free {
		c.end()
		return nil
	}
	claim := s.ask(s.life, s.life.Name, s.ttl, name, t)
	s.note(func() { c.Claim = claim })
	return c
}

func (s *hosted) forget(c *hostedClaim) {
	c.end()
	s.note(func() { s.claims = slices.DeleteFunc(s.claims, func(other *hostedClaim) bool { return other == c }) })
}

func (s *hosted) about(c *hostedClaim, method string) call {
	body := map[string]any{"session_id": s.id, "name": c.Name}
	if s.numbered {
		body["number"] = c.number
	}
	return call{method: method, body: body, claim: c.ID}
}

func (s *hosted) acquireCall(c *hostedClaim, wait time.Duration) call {
	r := s.about(c, "Acquire")
	r.body["wait_ms"], r.body["lock_delay_ms"], r.body["value"] = wait.Milliseconds(), c.LockDelay.Milliseconds(), s.value(c.Claim)
	switch c.Mode {
	case quorumlock.ModeShared:
		r.body["mode"] = "MODE_SHARED"
	case quorumlock.ModeCounted:
		r.body["mode"], r.body["limit"], r.body["permits"] = "MODE_COUNTED", poolLimit, c.Permits
	}
	wait = min(wait, s.ttl/4)
	r.patience = wait + wait/8 + s.Election
	return r
}

// acquire repeats the call until it knows the outcome, or gives up. certain says that no copy of it can have left anything.
func (s *hosted) acquire(d dice, c *hostedClaim) (a answer, certain bool) {
	end, giveUp := c.Asked+c.Wait, c.Asked+c.Wait+2*s.Election
	if s.hasBadRequests(s.life) && d.chance(.25) {
		giveUp = c.Asked + d.upTo(c.Wait+1)
	}
	for certain = true; ; {
		r := s.acquireCall(c, max(end-s.now(), 0))
		r.patience = min(r.patience, max(giveUp-s.now(), time.Millisecond))
		r.earlier = !s.numbered && d.chance(.75)
		a = s.call(d, r)
		certain = certain && a.copies == 1 && !a.unknown()
		stale := a.Granted && c.fast() && !s.numbered && s.leaseOf(a) <= s.now()+s.Election // after a delay: it has to ask again
		switch {
		case !a.unknown() && !a.Waiting && !stale:
			return a, certain && a.Code == ""
		case s.now() >= giveUp || !pause(s.life.ctx, d.upTo(s.Election/16)):
			return answer{Code: "given up", Message: a.Code}, false
		}
	}
}

// use relies on a hold until keep is over, its lease is, or the caller is told of a loss.
func (s *hosted) use(d dice, c *hostedClaim, keep time.Duration) (how outcome) {
	end := s.now() + keep
	if c.fast() {
		prolongs := d.fork()
		done := make(chan struct{})
		defer func() { c.end(); <-done }()
		go func() {
			defer close(done)
			s.prolong(prolongs, c)
		}()
	}
	for until := min(end, read(s.world, &c.lease)); s.now() < until && pause(c.ctx, until-s.now()); {
		until = min(end, read(s.world, &c.lease))
	}
	why := read(s.world, &c.lost)
	switch {
	case why != nil:
		how = lost
	case s.life.ctx.Err() != nil:
		how = withLife
	case s.now() >= read(s.world, &c.lease):
		how = lapsed
	case c.fast() && d.chance(.15):
		how = dropped
	default:
		how = released
	}
	s.conclude([]*Claim{c.Claim}, how, why)
	return how
}

// prolong repeats the Acquire of a fast hold whenever half of its lease is over. It retries at another replica, as the manual says.
func (s *hosted) prolong(d dice, c *hostedClaim) {
	var failed []*process
	for next := (read(s.world, &c.lease) - s.now()) / 2; pause(c.ctx, next); {
		again := s.acquireCall(c, 0)
		again.renewal, again.avoid = true, failed
		a := s.call(d, again)
		if failed = append(failed, a.tried...); !a.unknown() {
			failed = nil
		}
		s.note(func() {
			switch next = d.upTo(s.Election / 8); {
			case a.unknown() || c.Outcome != "" || s.now() >= c.lease:
			case a.Code == "not_found", a.Code == "resource_exhausted": // it says nothing of the hold
			case !a.Granted || a.Token.String() != fmt.Sprint(uint64(c.Token)):
				c.lost = fmt.Errorf("Acquire answers token %s %s %s", a.Token, a.Code, a.Message)
				c.end()
			default:
				c.lease, c.Prolonged = max(c.lease, s.leaseOf(a)), a.sent
				next += (c.lease - s.now()) / 2
			}
		})
	}
}

func (s *hosted) release(d dice, c *hostedClaim, withToken bool) {
	if s.life.ctx.Err() != nil {
		return
	}
	r := s.about(c, "Release")
	if withToken {
		r.body["token"] = fmt.Sprint(uint64(c.Token))
	}
	if a := s.repeat(d, r); a.Code == "" || a.Code == "failed_precondition" {
		s.note(func() { c.Freed = s.now() })
	}
}
