package spread

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

// Work says how the functions of a member's keys are doing.
type Work struct {
	// Working counts the keys that are not failing. Failed counts those whose function fails, except keys that fail anywhere.
	Working, Failed int
	// LastFailedStart is when the latest call that has failed began.
	LastFailedStart time.Time
	// RecoveryTime is how long a call must last to outlast the failures that the member has seen.
	RecoveryTime time.Duration
}

// nearlyAllFail allows for a few keys that have nothing to do, and so do not notice the fault.
func (w Work) nearlyAllFail() bool { return w.Failed > 0 && w.Failed >= 9*w.Working }

// A probation decides whether this member is Failing: its keys fail, although keys work on another member. Such a member
// gives up its keys. Now and then it takes one running key as a probe, and it accepts keys again once that key works.
type probation struct {
	isFailing    bool
	suspectSince time.Time // zero unless the member will be Failing if nothing changes
	endedAt      time.Time // when the member last stopped being Failing

	pauses    backoff.Exponential // before the probes
	probeAt   time.Time           // when the probe is due, or when it began
	probe     string              // its key, or "" during the pause
	heldSince time.Time           // of that key
}

func (p *probation) plan(r *round) {
	switch {
	case !p.isFailing:
		p.watchWork(r)
	case !r.plan.OthersAccept:
		p.end(r.now) // a process that may fail is better than none
	case p.probe == "":
		p.startProbe(r)
	default:
		p.followProbe(r)
	}
	r.plan.IsFailing = p.isFailing
	// The others must know the state first, or they would take the keys for removed.
	if p.isFailing && r.stateOf(r.local.Session) == Failing {
		r.giveUpAllBut(p.probe)
	}
}

func (p *probation) watchWork(r *round) {
	if !r.accepts() || !r.local.Work.nearlyAllFail() || !r.keysWorkElsewhere() {
		p.suspectSince = time.Time{}
		return
	}
	p.suspectSince = cmp.Or(p.suspectSince, r.now)
	// A key counts as failing for a while after an outage has ended. So a call must have failed that began later.
	if r.isDueElseReplan(p.suspectSince.Add(failingPatience)) && r.local.Work.LastFailedStart.After(p.suspectSince) {
		p.isFailing = true
		if r.now.Sub(p.endedAt) > forgetFailuresAfter {
			p.pauses = backoff.Exponential{Min: minProbePause, Max: maxProbePause}
		}
		p.putOffProbe(r)
	}
}

func (p *probation) putOffProbe(r *round) {
	p.probeAt = r.now.Add(p.pauses.Next())
	p.probe = ""
	r.planAgainAt(p.probeAt)
}

// startProbe asks the busiest member for its oldest key, which is the most likely to work.
func (p *probation) startProbe(r *round) {
	donors := slices.DeleteFunc(accepting(r.members), func(m *holding) bool { return m.keys <= m.report.Failing })
	if !r.isDueElseReplan(p.probeAt) || len(donors) == 0 || r.stateOf(r.local.Session) != Failing {
		return
	}
	donor := slices.MaxFunc(donors, func(a, b *holding) int { return a.keys - b.keys })
	keys := r.oldestKeys(donor.member)
	if donor.keys < 2 || len(keys) == 0 {
		p.end(r.now) // the balance would give this member no key, so no key needs to be interrupted
		return
	}
	p.probe = keys[0]
	p.probeAt = r.now
	p.heldSince = time.Time{}
	r.claim(p.probe, donor.member)
	r.planAgainAt(r.now.Add(probePatience))
}

func (p *probation) followProbe(r *round) {
	if r.view.Holds(r.local.Session, p.probe) {
		p.heldSince = cmp.Or(p.heldSince, r.now)
	}
	work := r.local.Work
	switch {
	case work.Working == 0, !work.LastFailedStart.Before(p.probeAt):
		p.putOffProbe(r)
	case p.heldSince.IsZero():
		if r.isDueElseReplan(p.probeAt.Add(probePatience)) {
			p.putOffProbe(r)
		}
	case r.isDueElseReplan(p.heldSince.Add(work.RecoveryTime)):
		p.end(r.now)
	}
}

func (p *probation) end(now time.Time) { *p = probation{pauses: p.pauses, endedAt: now} }

// keysWorkElsewhere reports whether most keys work on some other member.
func (r *round) keysWorkElsewhere() bool {
	return slices.ContainsFunc(accepting(r.members), func(m *holding) bool {
		return m.member != r.local.Session && m.keys > 2*m.report.Failing && m.keys < 2*r.countProvenKeys(m)
	})
}

// countProvenKeys counts the keys that have lasted longer on a member than they need to fail here. The others may only
// not have failed yet.
func (r *round) countProvenKeys(m *holding) (count int) {
	for _, l := range r.view.heldBy[m.member] {
		since := l.grantedAt
		if m.report.Failing == 0 { // so a short term is that of a function that returns nil
			since = l.heldSince
		}
		if r.now.Sub(since) >= r.local.Work.RecoveryTime {
			count++
		}
	}
	return count
}

// giveUpAllBut ends all terms and claims of this member, except that of one key.
func (r *round) giveUpAllBut(kept string) {
	for key := range r.view.heldBy[r.local.Session] {
		r.plan.GiveUp = append(r.plan.GiveUp, key)
	}
	for key := range r.local.Claims {
		r.plan.GiveUp = append(r.plan.GiveUp, key)
	}
	r.plan.GiveUp = slices.DeleteFunc(r.plan.GiveUp, func(key string) bool { return key == kept })
}
