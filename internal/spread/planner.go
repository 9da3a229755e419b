package spread

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/sessions"
)

// Local is what a member knows of itself, beside the view.
type Local struct {
	// Session is the zero ID while the process is not a member.
	Session sessions.ID
	State   State
	// AcceptingSince is when the member last began to accept keys.
	AcceptingSince time.Time
	// Processes is the number of processes in the cluster, which may not have joined yet. It is 0 if that is unknown.
	Processes int

	List *List
	// ListedAt is when the member requested List. ListFailing says that a later request has failed, or hangs.
	ListedAt    time.Time
	ListFailing bool

	Work Work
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
	// Load is the last known load of the key, or 0.
	Load float64
	History
}

// A Plan is what one member should do now.
type Plan struct {
	Take []Claim
	// GiveUp has the keys whose term should end, because the next holder is waiting. It also has the claims to withdraw.
	GiveUp []string
	// Leaderless has the listed keys that no member has held for some seconds. HeldOutside has those of them that are not free.
	Leaderless, HeldOutside Sample
	// IsFailing says that the member's state should be Failing.
	IsFailing bool
	// WantsList says that the member should request its list now, and not only at the next interval.
	WantsList bool
	// OthersCanList reports whether another member gets its list. Otherwise the source of the lists is probably down.
	OthersCanList bool
	// Accepting counts the members that accept keys.
	Accepting int
	// OthersAccept reports whether any other member accepts keys.
	OthersAccept bool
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
	// outlierSince has the members whose load or number of keys is out of bounds, while the keys have loads.
	outlierSince map[sessions.ID]time.Time
	weighedAt    time.Time // when outlierSince was last updated
	ceiling      ceiling
	probation    probation
}

// Plan returns the member's next steps. The view must be synced, and must serve only this member.
func (p *Planner) Plan(view *View, local Local, now time.Time) Plan {
	if view.list != local.List {
		view.setList(local.List, now)
	}
	if !view.listedAt.Equal(local.ListedAt) {
		view.confirmList(local.ListedAt, now)
	}
	view.self = cmp.Or(local.Session, view.self)
	r := newRound(view, local, now)
	r.plan.Accepting = len(accepting(r.members))
	p.noteMembers(r)
	r.checkLists()
	r.giveUpKeys()
	p.probation.plan(r)
	p.rebalance(r) // before the holdings include keys that nobody has requested yet, since those depend on the list
	r.findLeaderlessKeys()
	r.placeFreeKeys(p.lastJoin, &p.ceiling)
	r.placeAbandonedKeys()
	return r.plan
}

// checkLists finds out whether the other members get their lists, and whether this member needs a newer one.
func (r *round) checkLists() {
	for _, m := range r.members {
		if m.member == r.local.Session {
			continue
		}
		// In an outage, the keys often fail before the next list does.
		mostKeysFail := 2*m.report.Failing > m.keys
		if m.report.State.Accepts() && !m.report.ListFailing && !mostKeysFail {
			r.plan.OthersCanList = true
		}
		// An update waits for that member for as long as this one seems to get its list.
		if m.report.State == NoList && m.report.ListFailing && r.isDueElseReplan(r.local.ListedAt.Add(MaxListRetryDelay)) {
			r.plan.WantsList = true
		}
	}
	for key, release := range r.view.released {
		if r.plan.WantsList {
			break
		}
		r.plan.WantsList = r.local.List.Has(key) && r.isDueElseReplan(release.at.Add(releasePatience))
	}
}

// noteMembers records when members have joined and left.
func (p *Planner) noteMembers(r *round) {
	current := make(map[sessions.ID]bool, len(r.members))
	for _, m := range accepting(r.members) {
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

// rebalance takes running keys from the members that have too much.
func (p *Planner) rebalance(r *round) {
	members := withRoomForAShare(inState(r.members, Established))
	switch {
	case r.local.State != Established || r.byID[r.local.Session] == nil:
		p.imbalanceSince, p.outlierSince = time.Time{}, nil
	case r.hasLoads:
		p.imbalanceSince = time.Time{}
		p.balanceLoads(r, members)
	default:
		p.outlierSince = nil
		p.balanceKeys(r, members)
	}
}

// mayMoveKeys reports whether an imbalance has lasted long enough to interrupt running keys.
func (p *Planner) mayMoveKeys(r *round, since time.Time, patience time.Duration) bool {
	// A member with an old list might queue for a key that the holder is about to remove.
	if !r.isDueElseReplan(since.Add(patience)) || r.local.ListFailing {
		return false
	}
	return r.isDueElseReplan(p.lastDeparture.Add(departurePatience)) || r.isDueElseReplan(since.Add(maxImbalance))
}

// balanceLoads takes this member's part of the moves that even out the loads.
func (p *Planner) balanceLoads(r *round, members []*holding) {
	if !r.isDueElseReplan(p.weighedAt.Add(weighInterval)) {
		return
	}
	p.weighedAt = r.now
	r.addLoads()
	balance := newLoadBalance(members)
	outlierSince := make(map[sessions.ID]time.Time)
	var due []*draft
	for _, m := range balance.outliers() {
		outlierSince[m.member] = cmp.Or(p.outlierSince[m.member], r.now)
		if p.mayMoveKeys(r, outlierSince[m.member], loadPatience) {
			due = append(due, m)
		}
	}
	p.outlierSince = outlierSince
	// These moves depend on each other. So a member that sees a part of them waits for the result, and then plans anew.
	if len(due) == 0 || !r.isDueElseReplan(r.view.lastRequest.Add(moveInterval)) {
		return
	}
	room := balance.ceiling - r.byID[r.local.Session].keys // the keys that this member gives away may stay after all
	for _, m := range balance.findMoves(r, due) {
		if m.to.member == r.local.Session && room > 0 && r.local.List.Has(m.key) {
			r.claim(m.key, m.from.member)
			room--
		}
	}
	for _, m := range due { // some outliers cannot be helped, and the search is costly
		p.outlierSince[m.member] = r.now
	}
	r.planAgainAt(r.now.Add(loadPatience))
}

// balanceKeys takes this member's part of the moves that even out the numbers of keys.
func (p *Planner) balanceKeys(r *round, members []*holding) {
	moves := transfers(members)
	if len(moves) == 0 {
		p.imbalanceSince = time.Time{}
		return
	}
	p.imbalanceSince = cmp.Or(p.imbalanceSince, r.now)
	if !p.mayMoveKeys(r, p.imbalanceSince, imbalancePatience) {
		return
	}
	moves = slices.DeleteFunc(moves, func(t transfer) bool { return t.to != r.local.Session })
	for _, t := range moves {
		keys := r.oldestKeys(t.from)
		if r.byID[t.from].report.Failing > 0 {
			// Each retry makes a failing key the youngest. The donor would be left with only such keys, and seem broken.
			sortByHash(keys, rank(0, t.from))
		}
		// There are fewer keys than the transfers need only if the lists differ.
		end := min(t.skip+t.count, len(keys))
		for _, key := range keys[max(end-t.count, 0):end] {
			r.claim(key, t.from)
		}
	}
}
