package simulation

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// modeAt is the mode in which a caller relies on a hold at some moment.
func (c *Claim) modeAt(at moment) quorumlock.Mode {
	if c.Downgraded != 0 && c.Downgraded <= at {
		return quorumlock.ModeShared
	}
	return c.Mode
}

// conflict reports whether two holds of one name exclude each other at some moment.
func conflict(a, b *Claim, at moment) bool {
	switch mode := a.modeAt(at); {
	case mode != b.modeAt(at) || mode == quorumlock.ModeExclusive:
		return true
	case mode == quorumlock.ModeCounted:
		return slices.ContainsFunc(a.Slots, func(slot int) bool { return slices.Contains(b.Slots, slot) })
	}
	return false
}

// exclusion: no two callers rely on conflicting holds at the same time.
func (k *checker) exclusion() {
	k.grantedPairs(func(a, b *Claim) {
		from, to := b.Granted, min(a.Until, b.Until)
		if from >= to || !conflict(a, b, from) {
			return
		}
		excused := func(c *Claim) bool { return k.forcedBy(c, from) || k.outlives(c, to) || k.hitByLateRelease(c) }
		if !excused(a) && !excused(b) && !k.maybeSplitAt(from) {
			k.report("%v and %v", a, b)
		}
	})
	for _, c := range k.Claims {
		if c.Granted != 0 && c.Mode == quorumlock.ModeCounted && len(c.Slots) != c.Permits && !k.mayInherit(c) {
			k.report("%v has slots %v for %d permits", c, c.Slots, c.Permits)
		}
	}
}

// holderKnowsFirst: the log has each strict hold for as long as its caller relies on it, whether or not anybody else wants the lock.
func (k *checker) holderKnowsFirst() {
	for _, c := range k.Claims {
		if !c.relied() || c.fast() || !slices.Contains(k.Plan.Names, c.Name) || k.forcedBy(c, c.Until) || k.hitByLateRelease(c) {
			continue
		}
		if !slices.ContainsFunc(k.LogHolds, func(h *LogHold) bool {
			return h.Name == c.Name && h.Owner == c.Owner && h.From <= c.Granted && h.To >= c.Until && !k.replacedBetween(h.From, c.Until-c.TTL)
		}) {
			k.report("the log does not have %v for all that time", c)
		}
	}
}

// holdsAreShown: Describe shows a hold that is relied on from before the call until after it, in both tiers.
func (k *checker) holdsAreShown() {
	for _, look := range k.Looks {
		for _, c := range k.byName[look.Name] {
			if c.Granted != 0 && c.Granted < look.From && look.To < c.Until &&
				!slices.ContainsFunc(look.Holders, func(s Seen) bool { return s.Owner == c.Owner }) &&
				!k.forcedBy(c, look.To) && !k.replacedBetween(k.origin(c), look.To) && !k.hitByLateRelease(c) {
				k.report("%v is not shown at %v", c, look.To)
			}
		}
	}
}

// forcedHolderIsTold: no request sent after a force prolongs the hold, and a Go caller stops within its TTL.
func (k *checker) forcedHolderIsTold() {
	for _, f := range k.Forces {
		for _, c := range k.byName[f.Name] {
			// A lingering lock may have been settled under another token, and a snapshot reports such a force as done.
			if !f.Confirmed || f.Token == 0 || c.Token != f.Token || c.Linger > 0 || c.Granted > f.From || k.hitByLateRelease(c) {
				continue
			}
			if c.Prolonged > f.To || c.Until > f.To+k.Plan.atMost(c.TTL) {
				k.report("%v was forced out by %v, and prolonged at %v", c, f.To, c.Prolonged)
			}
		}
	}
}

// tokenOrder: a grant has a larger token than every grant that came before it, also in an earlier cluster. Readers may share one.
func (k *checker) tokenOrder() {
	k.grantedPairs(func(a, b *Claim) {
		readers := a.modeAt(b.Granted) == quorumlock.ModeShared && b.Mode == quorumlock.ModeShared
		if a.LastToken < b.Token || a.LastToken == b.Token && (readers || k.continues(b, a)) {
			return
		}
		before := a.Granted < b.Asked && !b.Resumed && !k.mayInherit(b) ||
			a.relied() && b.relied() && conflict(a, b, b.Granted) && !k.hitByLateRelease(b) && !k.outlives(b, b.Granted)
		if before && !k.forcedBy(b, b.Granted) && !(b.Linger > 0 && k.outlives(b, b.Granted)) && !k.maybeUnknownTo(a, b) {
			k.report("%v, and then %v", a, b)
		}
	})
}

// tokensPassAWrongDir: a cluster that ran in between began at the clock, so what is asked for and granted later is above that.
func (k *checker) tokensPassAWrongDir() {
	for _, f := range k.Faults {
		if f.Kind != wrongDir {
			continue
		}
		for _, c := range k.Claims {
			if c.Granted != 0 && k.origin(c) > f.From && c.Mode != quorumlock.ModeShared && !k.mayInherit(c) && !c.Resumed &&
				int64(c.Token) <= k.Start.Add(f.From).UnixMicro() {
				k.report("%v follows a cluster that began above %d", c, k.Start.Add(f.From).UnixMicro())
			}
		}
	}
}

// tokenLead is how far a token may be ahead of the wall clock: see docs/design/tokens-and-backup.md.
const tokenLead = 100 * time.Millisecond

// tokensFollowTheClock: a cluster that was created at any moment of the run would have begun above all tokens until then.
func (k *checker) tokensFollowTheClock() {
	if k.Plan.has(wallJump) {
		return
	}
	ahead := func(token fencing.Token, at moment) bool {
		return int64(token) > k.Start.Add(at+tokenLead).UnixMicro()+1
	}
	for _, c := range k.Claims {
		if c.Granted != 0 && (ahead(c.Token, c.Granted) || ahead(c.LastToken, c.Until)) {
			k.report("%v, with tokens up to %d, at %d by the clock", c, c.LastToken, k.Start.Add(c.Granted).UnixMicro())
		}
	}
}

// arrivalOrder: a waiter is not overtaken by one that stood behind it, or that asked after it was seen to wait.
func (k *checker) arrivalOrder() {
	k.orderWithinAProcess()
	for _, look := range k.Looks {
		queue := k.waiting(look)
		for i, a := range queue {
			if !k.keepsPlace(a) {
				continue
			}
			served := k.servedWith(a, look.From)
			for _, b := range k.byName[look.Name] {
				behind := slices.Contains(queue[i+1:], b) || b.Asked > look.To && b.Linger == 0 && !b.Resumed && !k.mayInherit(b)
				if behind && b.Granted != 0 && b.Token < served && !k.replacedBetween(min(a.Asked, b.Asked), max(a.Granted, b.Granted)) {
					k.report("%v waited at %v, and was overtaken by %v", a, look.To, b)
				}
			}
		}
	}
}

// waitsLast: the lock service ends no wait before its time, whatever becomes of the other copies of its request.
func (k *checker) waitsLast() {
	for _, c := range k.Claims {
		if !c.TimedOut || c.Until >= c.Asked+k.Plan.atLeast(c.Wait)-2*time.Millisecond || // wait_ms is rounded down
			k.disturbed(c, c.Asked-c.TTL, c.Until, badRequests) || k.meetsEarlierCalls(c) ||
			c.Permits > 1 && k.Plan.has(operate) { // Resize refuses those who wait for more permits than are left
			continue
		}
		k.report("%v was to wait for %v", c, c.Wait)
	}
}

// waiting returns the claims that a look shows to wait, by their tags. What a late copy of a request has left is not among them.
func (k *checker) waiting(look *Look) (claims []*Claim) {
	for _, s := range look.Waiters {
		for _, c := range k.byName[look.Name] {
			if s.Tag == c.tag() && c.Granted >= look.From && !k.askedAgain(c, s) {
				claims = append(claims, c)
			}
		}
	}
	return claims
}

// greetTime is for how long after a fault a replica may still wait for a former owner of a slot, while calls wait for it.
func (p *Plan) greetTime() time.Duration { return protocol.HandshakeTimeout(p.Election) }

// keepsPlace reports whether a waiter is promised its place from its first request until its grant.
func (k *checker) keepsPlace(c *Claim) bool {
	handed := slices.ContainsFunc(k.byName[c.Name], func(h *Claim) bool {
		return h.Outcome == handedOut && h.Until <= c.Granted && k.calmFor(h, h.Until, k.Plan.TTL) >= c.Asked
	})
	behindLinger := slices.ContainsFunc(k.byName[c.Name], func(h *Claim) bool { return h != c && h.Linger != 0 && h.Asked <= c.Granted })
	switch {
	case handed, k.slotLostBetween(c, c.Asked, c.Granted), k.forcedBy(c, c.Granted):
		return false
	case c.Wait == 0 && behindLinger && k.disturbed(c, c.Asked, c.Granted): // it is repeated if its refusal after the write-back is lost
		return false
	case k.kind(c) == kindUnnumbered:
		return !k.disturbed(c, c.Asked, c.Granted, badRequests) && !k.hitByLateRelease(c) && !k.mayInherit(c) && k.attended(c)
	case k.kind(c) == kindNumbered && c.fast(): // a slot forgets an idle session
		return !k.disturbed(c, c.Asked-k.Plan.greetTime(), c.Granted)
	}
	return true
}

// attended reports whether the latest call of a claim without a number always had a caller, but for gaps well within the grace.
func (k *checker) attended(c *Claim) bool {
	var latest *Request
	left := func(r *Request) moment {
		if r.HungUp != 0 {
			return min(r.HungUp, r.Done)
		}
		return r.Done
	}
	for _, r := range k.requests[c.Life] {
		if r.Claim != c.ID || r.Method != "Acquire" || r.Delivered > c.Granted {
			continue
		}
		if latest != nil && (r.Sent <= latest.Sent || r.Delivered > left(latest)+k.Plan.Election/2) {
			return false
		}
		latest = r
	}
	return latest != nil && c.Granted <= left(latest)+k.Plan.Election/2
}

// boundsInTime: MaxHold ends a hold, and MinHold and LockDelay keep the lock from others.
func (k *checker) boundsInTime() {
	k.grantedPairs(func(a, b *Claim) {
		if a.MinHold+a.LockDelay == 0 || !a.relied() || !b.relied() || b.Resumed || b.Token < a.Token || !conflict(a, b, b.Granted) ||
			k.replacedBetween(k.origin(a), b.Granted) || k.slotLostBetween(a, a.Asked, b.Granted) || k.forcedBy(a, b.Granted) {
			return
		}
		if k.startsDelay(a, b.Granted) && b.Granted < a.Until+k.Plan.atLeast(a.LockDelay) {
			k.report("%v has a LockDelay of %v, and then %v", a, a.LockDelay, b)
		}
		life := k.lives[a.Life]
		if a.Outcome == released && a.Freed != 0 && (life.Ended == 0 || life.Ended > a.Freed) && b.Granted < a.Asked+k.Plan.atLeast(a.MinHold) {
			k.report("%v has a MinHold of %v, and then %v", a, a.MinHold, b)
		}
	})
	for _, look := range k.Looks { // the delay is there also if nobody wants the lock
		for _, c := range k.byName[look.Name] {
			if len(look.Holders) == 0 && !look.Delayed && c.relied() && c.Until < look.From && look.To < c.Until+k.Plan.atLeast(c.LockDelay) &&
				k.startsDelay(c, look.To) && !k.replacedBetween(k.origin(c), look.To) && !k.slotLostBetween(c, c.Asked, look.To) && !k.forcedBy(c, look.To) {
				k.report("%v has a LockDelay of %v, and the lock is free at %v", c, c.LockDelay, look.To)
			}
		}
	}
	for _, c := range k.Claims {
		if c.MaxHold > 0 && c.relied() && c.Until > c.Granted+c.MaxHold {
			k.report("%v has a MaxHold of %v", c, c.MaxHold)
		}
	}
}

// startsDelay reports whether the end of a hold starts its LockDelay. At an older feature level, a set that is lost in one group is
// released in the others.
func (k *checker) startsDelay(c *Claim, by moment) bool {
	return k.unreleased(c, by) && !(c.Set && k.Plan.Groups > 1 && k.Plan.beginsBelow(10))
}

// unreleased reports whether a hold ended without any release by some moment, so that it counts as lost.
func (k *checker) unreleased(c *Claim, by moment) bool {
	life := k.lives[c.Life]
	switch {
	case life.Exit == byShutdown && life.Ended <= by, life.Exit == byDetach, k.lateReleaseBy(c, max(c.Until, by)), k.mayInherit(c):
		return false
	case life.Kind == kindIdentity: // its next life may resume the hold and release it
		return c.Outcome == withLife && !slices.ContainsFunc(k.Lives, func(l *Life) bool {
			return l.Process == life.Process && l.Begun > life.Begun && l.Begun <= by
		})
	case life.Kind.hosted():
		return c.Outcome == withLife || c.Outcome == dropped && life.Kind == kindNumbered
	}
	return c.Outcome == withLife || c.Outcome == lost || c.Outcome == overdue
}

// quotasKept: nobody is granted a lock who has all that the quota allows from before the call until after it. A handler counts a
// session's strict locks and those of each slot apart.
func (k *checker) quotasKept() {
	if !k.Plan.has(quotas) {
		return
	}
	for _, b := range k.Claims {
		hosted, held := k.kind(b).hosted(), 0
		if !b.relied() || b.Resumed || hosted && (k.disturbed(b, b.Asked-b.TTL, b.Granted, badRequests) || k.mayInherit(b)) {
			continue
		}
		for _, a := range k.Claims {
			if a.Life == b.Life && a.Granted != 0 && a.Granted < b.Asked && a.Until > b.Granted && !k.forcedBy(a, b.Granted) &&
				!k.hitByLateRelease(a) && (!hosted || a.fast() == b.fast() && a.Slot == b.Slot) {
				held++
			}
		}
		if held >= quotaHolds {
			k.report("%v was granted beside %d others", b, held)
		}
	}
}

// ticksOnce: a cluster gives each tick to one caller.
func (k *checker) ticksOnce() {
	for i, t := range k.Ticks {
		if slices.Contains(k.Ticks[:i], t) && !k.maybeSplitAt(time.UnixMilli(t.Tick).Sub(k.Start)) {
			k.report("tick %d was given to two callers", t.Tick)
		}
	}
}
