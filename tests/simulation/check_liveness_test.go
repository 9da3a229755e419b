package simulation

import (
	"slices"
	"strings"
	"time"
)

// A due is the moment from which no look may show a claim, and the guarantee that says so.
type due struct {
	at  moment
	why string
}

func earlier(a, b due) due {
	if b.at < a.at {
		return b
	}
	return a
}

func (k *checker) findDues() {
	k.dues = make(map[*Claim]due)
	for _, c := range k.Claims {
		if k.kind(c).hosted() {
			k.dues[c] = k.hostedDue(c)
		} else {
			k.dues[c] = k.goDue(c)
		}
	}
}

// freedInTime: whoever a look shows has a claim that need not be over yet. This covers leaks while sessions live, the TTL after
// a crash, and restart, Shutdown and CloseSession.
func (k *checker) freedInTime() {
	dues := k.dues
	for _, look := range k.Looks {
		for _, s := range slices.Concat(look.Holders, look.Waiters) {
			var last *Claim
			for _, c := range k.byName[look.Name] {
				// Without numbers, and after a resume, a claim can go on under the tag of an earlier one.
				exact := s.Tag != "" && k.kind(c) != kindUnnumbered && k.kind(c) != kindIdentity
				if c.Owner == s.Owner && c.Asked <= look.To && (!exact || s.Tag == c.tag()) && (last == nil || dues[c].at >= dues[last].at) {
					last = c
				}
			}
			if last == nil {
				k.report("%q shows %+v at %v, who never asked for it", look.Name, s, look.To)
			} else if d := dues[last]; look.From > d.at {
				k.report("%s: %v was due at %v, and is there at %v", d.why, last, d.at, look.From)
			}
		}
	}
}

// settling is the undisturbed time in which a live process gets a release or a cancellation through.
func (k *checker) settling(c *Claim) time.Duration { return c.TTL + time.Second }

// goDue returns when a claim of a replica or a client has to be gone.
func (k *checker) goDue(c *Claim) due {
	d := due{k.calmFor(c, c.Until, k.settling(c)+c.Linger+c.MaxHold), "no leak"}
	if c.Freed != 0 {
		d = due{c.Freed, "a confirmed release"}
	}
	life := k.lives[c.Life]
	if c.Freed != 0 || life.Gone == 0 || life.Ended > d.at {
		return d
	}
	d = due{k.calmFor(c, life.Gone, k.Plan.atMost(c.TTL)), "free within the TTL"}
	harmless := []feature{newLeader, stopReplica, slotMoved, slotLost, breakLink, badLink}
	if life.Clean && !k.disturbed(c, life.Ended-c.TTL, life.Gone, harmless...) && !k.quorumLost(life) {
		return due{life.Gone, "free at once after Shutdown"}
	}
	for _, next := range k.Lives {
		switch {
		case next.Process != life.Process || next.Disk != life.Disk || next.Begun <= life.Begun:
		case next.Kind == kindIdentity && next.Begun <= d.at && !c.fast(): // the locks stay with the identity while attempts follow each other
			if next.Ready != 0 && (next.Gone == 0 || next.Ended > k.calmFor(c, next.Ready, k.settling(c))) {
				return due{k.calmFor(c, next.Ready, k.settling(c)), "no leak after a resume"}
			}
			d.at = max(d.at, k.calmFor(c, next.Gone, k.Plan.atMost(c.TTL)))
		case next.Kind == kindReplica && next.Ready != 0 && c.fast():
			d = earlier(d, due{k.calmFor(c, next.Ready, k.Plan.Election), "free at once after a restart"})
		case next.Kind == kindReplica && next.Ready != 0:
			d = earlier(d, due{next.Ready, "free at once after a restart"})
		}
	}
	return d
}

// quorumLost reports whether no majority of the replicas ran throughout the end of a life, not counting its own.
func (k *checker) quorumLost(life *Life) bool {
	running := 0
	for _, l := range k.Lives {
		if l.Kind == kindReplica && (l == life || l.Begun <= life.Ended && (l.Ended == 0 || l.Ended > life.Gone)) {
			running++
		}
	}
	return 2*running <= k.Plan.Replicas
}

// hostedDue returns when a claim in a session of the lock service has to be gone.
func (k *checker) hostedDue(c *Claim) due {
	life, late := k.lives[c.Life], k.lateAcquire(c)
	var heard, asked moment // the session's last renewal, and the end of the claim's last Acquire
	for _, r := range k.requests[c.Life] {
		heard = max(heard, r.Delivered)
		if r.Method == "Acquire" && r.Claim == c.ID {
			asked = max(asked, r.Done)
		}
	}
	d := due{k.calmFor(c, heard, k.Plan.atMost(c.TTL), badRequests), "free within the TTL"}
	if c.fast() {
		d = due{k.calmFor(c, asked, k.Plan.atMost(4*k.Plan.Election)+k.Plan.Election, badRequests), "a fast lock ends with its lease"}
	}
	if life.Clean && (!c.fast() || late == 0) {
		d = earlier(d, due{life.Gone, "free at once after CloseSession"})
	}
	if c.Freed != 0 && (late == 0 || life.Kind == kindNumbered && !c.fast()) {
		return earlier(d, due{c.Freed, "no leak"})
	}
	for _, next := range k.byName[c.Name] { // without numbers, the next claim on the name ends whatever there is
		if life.Kind == kindUnnumbered && next.Life == c.Life && next.Asked > max(late, c.Until) && next.Freed != 0 && next.Granted != 0 {
			d = earlier(d, due{next.Freed, "no leak"})
		}
	}
	return d
}

// noRefusalWithoutHolder: a try is refused only while another claim, or its MinHold or LockDelay, can have the lock.
func (k *checker) noRefusalWithoutHolder() {
	for _, c := range k.Claims {
		if c.Busy && !slices.ContainsFunc(k.byName[c.Name], func(other *Claim) bool {
			if other == c || other.Asked > c.Until {
				return false
			}
			kept := other.MinHold + other.LockDelay
			return k.dues[other].at >= c.Asked || kept > 0 && (k.replacedBetween(other.Asked, c.Until) || // a restore begins it anew
				k.calmFor(other, k.dues[other].at, k.Plan.atMost(kept)+k.settling(other)) >= c.Asked)
		}) {
			k.report("%v", c)
		}
	}
}

// noLossWithoutFault: a hold is lost, or arrives with its lease over, only after a fault. A new leader, a broken connection and
// a failing name server are none, nor is the end of another replica for a replica's strict holds, nor are one or two ill replicas
// for those of anybody else. Nor is a clean Shutdown, while a majority remains, nor for an idle holder one failed follower
// that does not own the slot.
func (k *checker) noLossWithoutFault() {
	for _, c := range k.Claims {
		if c.Outcome != lost && c.Outcome != lapsed || k.forcedBy(c, c.Until) || k.hitByLateRelease(c) {
			continue
		}
		harmless := []feature{newLeader, breakLink, slotMoved, moveSlots, wallJump, badNames}
		if k.kind(c) == kindReplica { // a slot that is lost with its owner is a fault of its own
			harmless = append(harmless, stopReplica)
		} else if !c.fast() {
			harmless = append(harmless, illReplicas)
		} else if c.Idle && k.oneFollowerFailed(c.Until-k.Plan.atMost(c.TTL), c.Until) {
			harmless = append(harmless, stopReplica, illReplicas)
		}
		// Without numbers, one forced hold stops the renewals of the whole session.
		doubted := k.kind(c) == kindUnnumbered && slices.ContainsFunc(k.Forces, func(f *Force) bool {
			return f.From <= c.Until && slices.ContainsFunc(k.Claims, func(other *Claim) bool { return other.Life == c.Life && (f.Owner == c.Owner || f.hits(other)) })
		})
		since := c.Until - k.Plan.atMost(c.TTL)
		if c.fast() && k.kind(c).hosted() { // its next call may go to a replica that has no link to the slot yet
			since -= k.Plan.greetTime()
		}
		if !doubted && !k.delayAteLease(c) && !k.answerAteLease(c) && !k.excused(c, since, harmless) {
			k.report("%v", c)
		}
	}
}

// oneFollowerFailed reports whether one replica stopped or was ill in a span, and nothing else changed: no leader, and no link.
func (k *checker) oneFollowerFailed(from, to moment) bool {
	n := make(map[feature]int)
	for _, f := range k.Faults {
		if f.From <= to && f.To >= from {
			n[f.Kind]++
		}
	}
	return n[stopReplica]+n[illReplicas] == 1 && n[newLeader]+n[breakLink] == 0
}

// excused is disturbed for the loss of a claim. A clean Shutdown is no fault, and neither is the loss of a slot that it causes.
func (k *checker) excused(c *Claim, since moment, harmless []feature) bool {
	return slices.ContainsFunc(k.Faults, func(f *Fault) bool {
		from := f.From
		if l := k.lives[f.Life]; l != nil && l.Ended != 0 && l.Ended <= c.Until {
			if l.Clean {
				return false
			}
			from = min(from, l.Ended) // an election may have delayed the expiry of the slot
		}
		return from <= c.Until && f.To >= since && k.concerns(f, c) && !slices.Contains(harmless, f.Kind)
	})
}

// shutdownSucceeds: with enough time, Shutdown returns nil whichever replicas stop beside it, unless an heir crashes with a slot.
func (k *checker) shutdownSucceeds() {
	for _, l := range k.Lives {
		if !k.Plan.has(shutdowns) || l.Exit != byShutdown || l.Clean || l.Kind.hosted() {
			continue
		}
		heirCrashed := strings.Contains(l.Err, "its new owner got no confirmation") && slices.ContainsFunc(k.Lives, func(other *Life) bool {
			return other.Kind == kindReplica && other.Exit != byShutdown && l.Ended <= other.Ended && other.Ended <= l.Gone
		})
		if !heirCrashed && !k.disturbed(&Claim{Life: l.Name}, l.Ended-k.Plan.TTL, l.Gone, newLeader, stopReplica, outage, moveSlots, breakLink) {
			k.report("%s, from %v until %v: %s", l.Name, l.Ended, l.Gone, l.Err)
		}
	}
}

// cutOffReplicaSaysSo: from two election timeouts after it was cut off, a replica lets no call of the lock service wait.
func (k *checker) cutOffReplicaSaysSo() {
	for _, f := range k.Faults {
		for _, r := range k.Requests {
			if f.Kind != illReplicas || f.Note != r.Replica+": "+string(cut) {
				continue
			}
			if due := max(r.Delivered, f.From+2*k.Plan.Election); r.Done > due && due < f.To-k.Plan.aftermath() {
				k.report("%s, cut off at %v, had %s of %s from %v until %v", r.Replica, f.From, r.Method, r.Life, r.Delivered, r.Done)
			}
		}
	}
}

// progress: once faults have stopped, every caller gets a free lock, and every lock can be had.
func (k *checker) progress() {
	for _, c := range k.Claims {
		if c.Probe && !c.relied() {
			k.report("%v", c)
		}
	}
}
