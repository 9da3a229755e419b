package simulation

import (
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
)

// poolLimit is the number of permits that callers ask a counted lock to have.
const poolLimit = 3

// drawTerms returns what a caller of this kind asks for on a name.
func (p *Plan) drawTerms(d dice, k kind, name string) Terms {
	t := Terms{Mode: quorumlock.ModeExclusive, Wait: pick(d, 0, d.upTo(p.Election), d.upTo(p.TTL), d.upTo(2*p.TTL))}
	some := func(f feature) time.Duration {
		if !p.has(f) || d.chance(.5) {
			return 0
		}
		if p.has(discovery) && d.chance(.3) { // it outlasts a founding
			return 2*p.TTL + p.Election*time.Duration(d.IntN(20))
		}
		return p.Election * time.Duration(1+d.IntN(4))
	}
	if p.has(longHolds) && d.chance(.3) {
		t.Wait = 6 * p.TTL
	}
	t.LockDelay = some(lockDelays)
	switch {
	case isPool(name):
		t.Mode, t.Permits = quorumlock.ModeCounted, 1+d.IntN(2)
	case p.has(shared) && d.chance(.5):
		t.Mode = quorumlock.ModeShared
	case p.has(lingering) && !k.hosted() && d.chance(.6): // always the same, or it would not be granted from memory
		t.Linger, t.LockDelay = p.TTL/2, min(t.LockDelay, p.Election)
		return t
	}
	if !k.hosted() {
		if t.MaxHold = some(maxHolds); t.MaxHold == 0 {
			t.MinHold = some(minHolds)
		}
	}
	return t
}

// drawKeep returns for how long a caller keeps a hold. None is kept far beyond the span.
func (w *world) drawKeep(d dice) time.Duration {
	keep := d.upTo(pick(d, w.Election/8, w.Election/2, 2*w.Election))
	if w.has(longHolds) && d.chance(.15) {
		keep = d.upTo(6 * w.TTL)
	}
	if w.has(illReplicas) && d.chance(.3) { // long enough for a lease to end
		keep = w.TTL + d.upTo(w.TTL)
	}
	return min(keep, max(w.Span-w.now(), 0)+d.upTo(w.Election/8))
}

// drawName mostly stays with the last name, as lingering locks and late copies of requests need.
func (w *world) drawName(d dice, last string) string {
	if last != "" && d.chance(.5) {
		return last
	}
	return pick(d, w.Names...)
}

// ask records that a claim begins.
func (w *world) ask(l *life, owner string, ttl time.Duration, name string, t Terms) *Claim {
	c := &Claim{Name: name, Life: l.Name, Owner: owner, TTL: ttl, Terms: t, Asked: w.now()}
	if c.fast() {
		c.Slot = shard.SlotOf(name)
	}
	w.note(func() {
		w.history.Claims = append(w.history.Claims, c)
		c.ID = len(w.history.Claims)
	})
	return c
}

// conclude records that a caller neither waits for a claim nor relies on it any more.
func (w *world) conclude(claims []*Claim, how outcome, err error) {
	w.note(func() {
		for _, c := range claims {
			c.Until, c.Outcome = w.now(), how
			if err != nil {
				c.Err = err.Error()
			}
		}
	})
}

// value is what a claim publishes. Claims without one take a shorter path through the library.
func (w *world) value(c *Claim) string {
	if !w.has(tags) || c.Linger > 0 || c.Set {
		return ""
	}
	return c.tag()
}
