package spread

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// NewFor and RestartedFor are how long a member is New or Restarted, before it is Established. With imbalancePatience,
	// both leave every member time to get its share within a minute.
	NewFor       = 10 * time.Second
	RestartedFor = 30 * time.Second
	// imbalancePatience is how long the established members must have been out of balance before a running key moves. So
	// members that join together get their keys in one step, and the functions of removed keys have time to return.
	imbalancePatience = 20 * time.Second
	// departurePatience is how long no running key moves after a member with keys has left. It is longer than a step of a
	// rolling update, whose remaining steps restore the balance without further moves.
	departurePatience = 30 * time.Second
	// maxImbalance ends that wait, in case members keep leaving.
	maxImbalance = 5 * time.Minute

	// minTerm is how long a member that stays keeps a key, whoever waits for it. A waiter that had meant the former holder
	// withdraws in that time.
	minTerm = 2 * time.Second
)

// Local is what a member knows of itself, beside the view.
type Local struct {
	// Session is the zero ID while the process is not a member.
	Session sessions.ID
	State   State
	// AcceptingSince is when the member last began to accept keys.
	AcceptingSince time.Time
	List           *List
	// Claims has the keys that the member has requested, and that the view does not show as granted yet. The value is the
	// From of the Claim.
	Claims map[string]sessions.ID
	// Busy has the keys that the member cannot request at the moment, for example because a former term has yet to return.
	Busy map[string]bool
}

// A Claim is a key that a member should request.
type Claim struct {
	Key string
	// From is the holder that the member should queue behind. It is the zero ID for a free key.
	From sessions.ID
}

// A Plan is what one member should do now.
type Plan struct {
	Take []Claim
	// GiveUp has the keys whose term should end, because the next holder is waiting. It also has the claims to withdraw.
	GiveUp []string
	// Leaderless has the listed keys that have been free for some seconds, in alphabetical order.
	Leaderless []string
	// HasOtherReceiver reports whether any other member accepts keys.
	HasOtherReceiver bool
	// Next is when the plan changes even without an event, or the zero time.
	Next time.Time
}

// A Planner makes the plans of one member. It remembers only since when it has seen what. The zero value is ready.
type Planner struct {
	// hasHadKeys has an entry for each member that accepted keys at the last plan.
	hasHadKeys     map[sessions.ID]bool
	lastJoin       time.Time
	lastDeparture  time.Time // of a member that has had keys
	imbalanceSince time.Time // zero while there is no imbalance
}

// Plan returns the member's next steps. The view must be synced, and must serve only this member.
func (p *Planner) Plan(view *View, local Local, now time.Time) Plan {
	if view.list != local.List {
		view.setList(local.List, now)
	}
	r := newRound(view, local, now)
	p.noteMembers(r)
	r.giveUpKeys()
	p.rebalance(r) // before the loads include keys that nobody has requested yet, since those depend on the list
	r.findLeaderlessKeys()
	r.placeFreeKeys(p.lastJoin)
	r.placeAbandonedKeys()
	return r.plan
}

// noteMembers records when members have joined and left.
func (p *Planner) noteMembers(r *round) {
	current := make(map[sessions.ID]bool, len(r.members))
	for _, m := range inState(r.members, Established, New, Restarted) {
		hadKeys, isKnown := p.hasHadKeys[m.member]
		if !isKnown {
			p.lastJoin = r.now
		}
		current[m.member] = hadKeys || m.keys > 0
	}
	for id, hadKeys := range p.hasHadKeys {
		if _, stays := current[id]; hadKeys && !stays {
			p.lastDeparture = r.now
		}
	}
	p.hasHadKeys = current
}

// rebalance takes running keys from the members that have too many.
func (p *Planner) rebalance(r *round) {
	moves := transfers(withRoomForAShare(inState(r.members, Established)))
	if len(moves) == 0 || r.local.State != Established {
		p.imbalanceSince = time.Time{}
		return
	}
	p.imbalanceSince = cmp.Or(p.imbalanceSince, r.now)
	if !r.hasPassed(p.imbalanceSince.Add(imbalancePatience)) {
		return
	}
	if !r.hasPassed(p.lastDeparture.Add(departurePatience)) && !r.hasPassed(p.imbalanceSince.Add(maxImbalance)) {
		return
	}
	moves = slices.DeleteFunc(moves, func(t transfer) bool { return t.to != r.local.Session })
	for _, t := range moves {
		keys := r.oldestKeys(t.from)
		// There are fewer keys than the transfers need only if the lists differ.
		end := min(t.skip+t.count, len(keys))
		for _, key := range keys[max(end-t.count, 0):end] {
			r.plan.Take = append(r.plan.Take, Claim{Key: key, From: t.from})
		}
	}
}
