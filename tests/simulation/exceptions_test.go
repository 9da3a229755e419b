package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// This file has the exceptions to the guarantees, which docs/REFERENCE.md lists for users.

// hits reports whether a force can have ended a hold. Any token of a lingering lock's block stands for all of them.
func (f *Force) hits(c *Claim) bool {
	switch {
	case f.Token == 0: // the hold lasts until its release is applied
		return c.Owner == f.Owner && max(c.Until, c.Freed) >= f.From
	case c.Name != f.Name:
		return false
	case c.Linger > 0 && c.Owner == f.Owner:
		return c.Token < f.Token+wire.TokensPerCachedLock && f.Token < c.LastToken+wire.TokensPerCachedLock
	}
	return c.Token == f.Token
}

// forcedBy reports whether an operator had begun to force a hold out by some moment. Its holder may learn of that late.
func (k *checker) forcedBy(c *Claim, at moment) bool {
	parts := []*Claim{c}
	if c.Set { // it ends as a whole
		parts = slices.DeleteFunc(slices.Clone(k.Claims), func(part *Claim) bool {
			return part.Life != c.Life || part.Asked != c.Asked || part.First != c.First
		})
	}
	return slices.ContainsFunc(k.Forces, func(f *Force) bool {
		return f.From <= at && slices.ContainsFunc(parts, func(part *Claim) bool { return f.hits(part) || k.hitsResumed(f, part) })
	})
}

// hitsResumed reports whether a force can have named a hold by the token that it got when another process took its client over.
func (k *checker) hitsResumed(f *Force, c *Claim) bool {
	return c.Name == f.Name && c.Owner == f.Owner && c.Token < f.Token && c.Granted <= f.From && f.From <= c.Until &&
		slices.ContainsFunc(k.Faults, func(x *Fault) bool {
			return x.Kind == takeOver && x.Process == c.Owner && x.From <= f.To && x.To >= c.Granted
		})
}

// servedWith returns the token of the grant that ended a claim's wait. It is not the claim's own if an operator forced that grant
// out, after since and before its caller heard of it: a process that finds nothing left of a request queues again.
func (k *checker) servedWith(c *Claim, since moment) fencing.Token {
	token := c.Token
	for _, f := range k.Forces {
		if f.Name != c.Name || f.Token == 0 || f.From < since || f.From > c.Granted ||
			f.Owner != c.Owner && c.Mode != quorumlock.ModeShared { // readers are forced out together
			continue
		}
		shown := func(tag string) bool { // by the look from which the operator took the token
			return slices.ContainsFunc(k.Looks, func(l *Look) bool {
				return l.Name == c.Name && l.To == f.From && slices.Contains(l.Holders, Seen{Owner: c.Owner, Tag: tag})
			})
		}
		if shown(c.tag()) || !k.Plan.has(tags) && shown("") && !slices.ContainsFunc(k.byName[c.Name], f.hits) {
			token = min(token, f.Token)
		}
	}
	return token
}

// outlives reports whether old, a claim in a cluster that was then replaced, may still be relied on at some moment: until its lease
// ends. A cluster that is restored, or founded from Peers, waits for that, unless the session's TTL is longer than any that it knows of.
func (k *checker) outlives(old *Claim, at moment) bool {
	return slices.ContainsFunc(k.Faults, func(f *Fault) bool {
		unknown := f.Kind == recreate && old.TTL > k.Plan.grace() || f.Kind == restore && old.TTL > k.Plan.TTL
		return unknown && f.From <= at && at <= f.From+old.TTL && k.origin(old) <= f.From
	})
}

// maybeSplitAt reports whether two clusters may run at some moment: from a founding by a wrong list until the instances
// are in one again, and the leases of remote clients have ended. auditEvidence checks that nobody could know.
func (k *checker) maybeSplitAt(at moment) bool {
	return slices.ContainsFunc(k.Faults, func(f *Fault) bool {
		return f.Kind == misledFounding && f.From <= at && at <= k.healthyAfter(f.To)+k.Plan.atMost(k.Plan.TTL)
	})
}

// maybeUnknownTo reports whether a may be from a second cluster that the cluster of b has not learned of.
func (k *checker) maybeUnknownTo(a, b *Claim) bool {
	life := k.lives[a.Life]
	return k.maybeSplitAt(a.Granted) && (k.maybeSplitAt(b.Granted) || life.Kind != kindInstance || k.maybeSplitAt(life.Ended))
}

// replacedBetween reports whether the cluster was replaced in a span.
func (k *checker) replacedBetween(from, to moment) bool {
	return slices.ContainsFunc(k.Faults, func(f *Fault) bool {
		return (f.Kind == recreate || f.Kind == restore) && from <= f.From && f.From <= to
	})
}

// slotLostBetween reports whether the table of a fast claim can have been lost in a span, with its places and lock delays.
func (k *checker) slotLostBetween(c *Claim, from, to moment) bool {
	return slices.ContainsFunc(k.Faults, func(f *Fault) bool { return f.Kind == slotLost && k.concerns(f, c) && f.From <= to && f.To >= from })
}

// arrival returns when a request has taken effect at the latest. Faults of the cluster delay it beyond its handler.
func (k *checker) arrival(c *Claim, r *Request) moment {
	if !k.disturbed(c, r.Delivered-k.Plan.Election, r.Delivered, badRequests) {
		return r.Delivered + 2*k.Plan.roundTrip() // to the leader, and from there to a quorum
	}
	return k.calmFor(c, r.Delivered, k.Plan.Election, badRequests)
}

// begun reports whether a handler may act on a request: not if it sees at once that the caller has gone.
func (r *Request) begun() bool { return r.HungUp == 0 || r.HungUp >= r.Delivered }

// hitByLateRelease reports whether a session without numbers has a copy of an earlier Release, without a token or with that of a
// shared hold, that arrived after the claim was asked for.
func (k *checker) hitByLateRelease(c *Claim) bool { return k.lateReleaseBy(c, c.Until) }

// lateReleaseBy is hitByLateRelease up to some moment, since the hold of a caller that crashed outlives it.
func (k *checker) lateReleaseBy(c *Claim, by moment) bool {
	return k.kind(c) == kindUnnumbered && slices.ContainsFunc(k.requests[c.Life], func(r *Request) bool {
		if r.Method != "Release" || r.Claim >= c.ID || !r.begun() || r.Delivered > by {
			return false
		}
		former := k.Claims[r.Claim-1]
		arrival := min(r.Done, r.Delivered+k.Plan.atMost(k.Plan.Election/2)) // a handler that takes longer to find the hold refuses
		if c.fast() {                                                        // it arrives at the slot's owner
			arrival = max(arrival, k.arrival(c, r))
		}
		return former.Name == c.Name && (!r.WithToken || former.Mode == quorumlock.ModeShared) && arrival >= c.Asked
	})
}

// lateAcquire returns when the last copy of a claim's Acquire arrived, if that was after the caller had ended the claim, and else 0.
// Without numbers, such a copy takes the lock again. With them it can take a fast lock for one lease.
func (k *checker) lateAcquire(c *Claim) (last moment) {
	ended := c.Until
	if c.Granted != 0 && (k.hitByLateRelease(c) || c.fast() && k.forcedBy(c, c.Until)) { // it ended without the caller's knowledge
		ended = c.Granted
	}
	for _, r := range k.requests[c.Life] {
		if r.Claim == c.ID && r.Method == "Acquire" && r.begun() {
			at := k.arrival(c, r)
			if c.fast() && r.Done > c.Until && k.waitedForSlot(c, r) {
				at = max(at, r.Done)
			}
			if at >= ended {
				last = max(last, at)
			}
		}
	}
	return last
}

// waitedForSlot reports whether an Acquire of a fast name may have reached the slot's owner only just before it was answered.
func (k *checker) waitedForSlot(c *Claim, r *Request) bool {
	granted := strings.Contains(r.Answer, `"granted":true`)
	if c.Granted != 0 { // a repeat that prolongs the hold waits in no queue, so only a fault can delay it
		return granted && k.disturbed(c, r.Delivered-k.Plan.greetTime(), r.Done, badRequests)
	}
	return granted || k.disturbed(c, r.Delivered, r.Done, badRequests)
}

// meetsEarlierCalls reports whether a call about an earlier claim on the name was served during a claim without a number. It can end that wait.
func (k *checker) meetsEarlierCalls(c *Claim) bool {
	return k.kind(c) == kindUnnumbered && slices.ContainsFunc(k.requests[c.Life], func(r *Request) bool {
		return r.Claim != 0 && r.Claim < c.ID && k.Claims[r.Claim-1].Name == c.Name && r.Done >= c.Asked && r.Delivered <= c.Until
	})
}

// mayInherit reports whether a claim of a session without numbers can have found what an earlier claim on the name left, with its
// place, token and terms.
func (k *checker) mayInherit(c *Claim) bool {
	return k.kind(c) == kindUnnumbered && slices.ContainsFunc(k.byName[c.Name], func(former *Claim) bool {
		return former.Life == c.Life && former.ID < c.ID && (former.Outcome == dropped || k.lateAcquire(former) != 0)
	})
}

// continues reports whether a claim without a number can be a repeat of one that its caller dropped. That hold may still be there
// after its lease, since a slot that moves begins each lapse anew.
func (k *checker) continues(c, former *Claim) bool {
	return k.kind(c) == kindUnnumbered && former.Life == c.Life && former.Outcome == dropped && former.Mode == c.Mode
}

// origin returns when the cluster was asked for a hold. That is before its caller asked if it was resumed, or granted from memory.
func (k *checker) origin(c *Claim) moment {
	if c.Resumed {
		return k.lives[c.Life].Begun
	}
	for _, first := range k.byName[c.Name] {
		if c.Linger > 0 && first.Life == c.Life && first.Linger > 0 && first.Granted != 0 && first.Token <= c.Token && c.Token < first.Token+wire.TokensPerCachedLock {
			return first.Asked
		}
	}
	return c.Asked
}

// delayAteLease reports whether the only lease of a hold counts from an Acquire that lay at a frozen replica for so long that no
// KeepAlive could follow in time. A caller that waits for a lock cannot tell that from the wait.
func (k *checker) delayAteLease(c *Claim) bool {
	return c.Outcome == lapsed && slices.ContainsFunc(k.requests[c.Life], func(r *Request) bool {
		return r.Claim == c.ID && r.Method == "Acquire" && r.Sent == c.Prolonged && r.Delivered-r.Sent > c.TTL/4
	})
}

// answerAteLease reports whether the only lease of a hold would have lasted until the next KeepAlive is answered, had the grant not
// been delayed on its way back. A request that is sent during bad requests can be answered long after that fault has ended.
func (k *checker) answerAteLease(c *Claim) bool {
	renewal := c.TTL/4 + k.Plan.Election/8
	return c.Outcome == lapsed && c.Until-c.Granted < renewal && slices.ContainsFunc(k.requests[c.Life], func(r *Request) bool {
		return r.Claim == c.ID && r.Method == "Acquire" && r.Sent == c.Prolonged && c.Until-r.Done >= renewal
	})
}

// askedAgain reports whether a fast acquire was granted in another session than the one in which it was seen to wait. A call that
// has not heard of its place goes on when a fault ends its session in the slot, and queues anew.
func (k *checker) askedAgain(c *Claim, waiter Seen) bool {
	return c.fast() && c.Session != "" && c.Session != waiter.Session && k.disturbed(c, c.Asked-c.TTL, c.Granted)
}

// agreedTimeDriftAt returns by how much an instance can misjudge the time with a correct wall clock. Without a leader, it
// advances the agreed time by its lease clock. It prefers the agreed time once the two differ by more than the tolerance.
func (k *checker) agreedTimeDriftAt(when moment) time.Duration {
	const tolerance = 2 * time.Second
	var lastHealthy moment
	for _, p := range k.Polls {
		if p.Problem == "" && p.From <= when {
			lastHealthy = min(p.To, when)
		}
	}
	outage := when - lastHealthy + detectionTime*k.Plan.Election
	if drift := k.Plan.atMost(outage) - outage; drift > tolerance {
		return drift
	}
	return 0
}
