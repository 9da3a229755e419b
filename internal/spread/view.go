package spread

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A View is what one member's watch of the prefix has shown of the members and of the locks of the keys.
type View struct {
	prefix  string
	self    sessions.ID // the member's session at the last plan in which it had one
	synced  bool        // the snapshot is complete
	members []member    // oldest first
	locks   lockSet     // a free key has no entry

	// These indexes let a plan look only at the keys that may move.
	heldBy  map[sessions.ID]lockSet
	awaited KeyMap[*lock] // the locks that have waiters
	vacancies

	// loads has the last known load of each key that has any. A key keeps it while it moves, or is free.
	loads KeyMap[float64]
	// lastRequest is the latest requestedAt of all locks.
	lastRequest time.Time

	histories histories
	// Until outageUntil, a lost lock is no sign of a death.
	outageUntil time.Time
	// beforeGap has the locks of the members as they were before the watch missed events, until it is synced again.
	beforeGap []*lock
}

// A lockSet holds locks by key.
type lockSet map[string]*lock

// A request identifies a hold or a wait.
type request struct {
	session sessions.ID
	number  uint64
}

type member struct {
	request
	report Report
	// replacement is the member that had no keys when this one began to stop, if there was any.
	replacement sessions.ID
}

type lock struct {
	key       string
	holders   []request // several only if another program has taken the name in shared or counted mode
	waiters   []request
	token     fencing.Token
	grantedAt time.Time // when the view learned of the grant; for a snapshot, by the clock of another process
	heldSince time.Time // like grantedAt, but for the first of the holder's consecutive terms
	// requestedAt is when a member last queued for the key although its holder stays. requestedLoad is its load then.
	requestedAt   time.Time
	requestedLoad float64
}

// holder returns the session that holds the lock, or the zero ID.
func (l *lock) holder() sessions.ID { return firstSession(l.holders) }

// successor returns the session that gets the lock next, or the zero ID.
func (l *lock) successor() sessions.ID { return firstSession(l.waiters) }

func firstSession(requests []request) sessions.ID {
	if len(requests) == 0 {
		return sessions.ID{}
	}
	return requests[0].session
}

// NewView returns a view that has seen no event. ttl is that of the members' sessions.
func NewView(prefix string, ttl time.Duration) *View {
	v := &View{prefix: prefix, histories: newHistories(ttl)}
	v.forgetLocks()
	return v
}

func (v *View) forgetLocks() {
	if v.synced {
		for _, m := range v.members {
			if m.report.State.Accepts() {
				v.beforeGap = slices.AppendSeq(v.beforeGap, maps.Values(v.heldBy[m.session]))
			}
		}
	}
	v.synced = false
	v.members = nil
	v.locks = make(lockSet)
	v.heldBy = make(map[sessions.ID]lockSet)
	v.awaited = nil
}

// closeGap finds out how the holds have ended whose end the watch has missed.
func (v *View) closeGap(now time.Time) {
	for _, l := range v.beforeGap {
		if v.locks[l.key] == nil {
			isLost := v.stateOf(l.holder()) == ""
			v.endHold(l, isLost, now)
			v.vacate(l, l.holder(), isLost, now)
		}
	}
	v.beforeGap = nil
}

// setList finds the keys of a list that no member holds.
func (v *View) setList(list *List, now time.Time) {
	former := v.vacancies
	v.vacancies = vacancies{list: list, listedAt: former.listedAt, released: former.released}
	isMember := make(map[sessions.ID]bool, len(v.members))
	for _, m := range v.members {
		isMember[m.session] = true
	}
	for _, k := range list.all() {
		_, isReleased := v.released[k.key]
		if l := v.locks[k.key]; l != nil {
			v.occupy(k.key, isMember[l.holder()], cmp.Or(former.outsideSince[k.key], now))
		} else if !isReleased {
			v.freeSince.Set(k.key, cmp.Or(former.freeSince[k.key], now))
		}
	}
	if list != nil {
		maps.DeleteFunc(v.histories.pasts, func(key string, _ keyPast) bool { return !list.Has(key) })
		maps.DeleteFunc(v.loads, func(key string, _ float64) bool { return !list.Has(key) && v.locks[key] == nil })
	}
}

// SetOutage says that this member has lost its session, which suggests that the cluster has lacked a quorum. The sessions
// of other members may then expire until the given time, although their processes live.
func (v *View) SetOutage(until time.Time) { v.outageUntil = until }

// stateOf returns the state of a member, or "" for any other session.
func (v *View) stateOf(session sessions.ID) State {
	for i := range v.members {
		if v.members[i].session == session {
			return v.members[i].report.State
		}
	}
	return ""
}

// Synced reports whether the view is complete.
func (v *View) Synced() bool { return v.synced }

// Holds reports whether the session holds the key's lock.
func (v *View) Holds(session sessions.ID, key string) bool {
	l := v.locks[key]
	return l != nil && l.holder() == session
}

// An Urgency says how soon a member must plan again after an event. A plan takes time for each key, and most events are only
// other members carrying out their part of the last plan.
type Urgency int

// The urgencies of an event.
const (
	Irrelevant Urgency = iota // another program uses a lock under the same prefix
	Eventual                  // a member has gained or lost a key
	Urgent                    // a key may be waiting for this member
)

// UrgencyOf returns the urgency of an event that was just applied.
func (v *View) UrgencyOf(e *locktype.Event) Urgency {
	key, isAboutOneLock := strings.CutPrefix(e.Name, v.prefix)
	if !isAboutOneLock || key == LockSuffix {
		return Urgent
	}
	l := v.locks[key]
	_, isFree := v.freeSince[key]
	switch {
	case isFree:
		return Urgent
	case l != nil && (l.holder() == v.self || l.successor() == v.self):
		return Urgent
	case v.stateOf(e.Session) != "", v.list.Has(key):
		return Eventual
	}
	return Irrelevant
}

// Apply updates the view from an event of the watch.
func (v *View) Apply(e *locktype.Event, now time.Time) {
	switch e.Kind {
	case locktype.EventMissed:
		v.forgetLocks()
	case locktype.EventSynced:
		v.synced = true
		v.closeGap(now)
		for _, m := range v.members { // the snapshot may have shown the members before their keys
			v.applyLoad(m.session, m.report.Load)
		}
		v.setList(v.list, now)
	case locktype.EventSnapshot:
		for i := range e.Locks {
			v.applySnapshot(&e.Locks[i], now)
		}
	default:
		v.applyChange(e, now)
	}
}

// applySnapshot applies the events that would have led to the lock's state.
func (v *View) applySnapshot(info *locktype.LockInfo, now time.Time) {
	for _, h := range info.Holders {
		v.applyChange(&locktype.Event{Kind: locktype.EventGranted, Name: info.Name, Session: h.Session, Hold: h.Hold, Token: h.Token, Value: h.Value}, now)
		if l := v.locks[strings.TrimPrefix(info.Name, v.prefix)]; l != nil && !h.AcquiredAt.IsZero() && h.AcquiredAt.Before(now) {
			l.grantedAt = h.AcquiredAt
			l.heldSince = h.AcquiredAt
		}
	}
	for _, w := range info.Waiters {
		v.applyChange(&locktype.Event{Kind: locktype.EventQueued, Name: info.Name, Session: w.Session, Hold: w.Hold}, now)
	}
}

func (v *View) applyChange(e *locktype.Event, now time.Time) {
	key, hasSuffix := strings.CutSuffix(strings.TrimPrefix(e.Name, v.prefix), LockSuffix)
	switch {
	case !hasSuffix:
		v.applyToKey(key, e, now)
	case key == "":
		v.applyToMembers(e, now)
	case e.Kind == locktype.EventGranted, e.Kind == locktype.EventValue:
		// A record outlasts its lock, since the events of a dead session arrive in no order.
		if record, ok := ParseRecord(e.Value); ok && (v.list == nil || v.list.Has(key)) {
			v.histories.applyRecord(strings.Clone(key), e.Session, record, now)
		}
	}
}

func (v *View) applyToMembers(e *locktype.Event, now time.Time) {
	r := request{e.Session, e.Hold}
	index := slices.IndexFunc(v.members, func(m member) bool { return m.request == r })
	report, isReport := ParseReport(e.Value)
	switch {
	case e.Kind == locktype.EventGranted && isReport:
		v.members = append(v.members, member{request: r, report: report})
		for key := range v.heldBy[e.Session] { // with several Raft groups, the keys may have arrived first
			v.outsideSince.Delete(key)
		}
	case index < 0:
		return
	case e.Kind == locktype.EventValue:
		v.applyReport(&v.members[index], report)
	case e.Kind == locktype.EventReleased, e.Kind == locktype.EventLost:
		v.members = slices.Delete(v.members, index, index+1)
	}
	if !v.stateOf(e.Session).Accepts() {
		v.freeLastReleases(e.Session, now)
	}
}

func (v *View) applyReport(m *member, report Report) {
	if !report.Load.equal(m.report.Load) {
		v.applyLoad(m.session, report.Load)
	}
	if report.State == Stopping && m.report.State != Stopping {
		m.replacement = v.findReplacement(m)
	}
	m.report = report
}

func (v *View) applyLoad(holder sessions.ID, report *Load) {
	if report == nil {
		return
	}
	for key := range v.heldBy[holder] {
		if load := report.of(key); load > 0 {
			v.loads.Set(key, load)
		} else {
			v.loads.Delete(key)
		}
	}
}

// findReplacement returns the newest member that has no keys, and that replaces no other. A plan could not find it, since
// the member soon has some of the keys.
func (v *View) findReplacement(stopping *member) sessions.ID {
	for _, m := range slices.Backward(v.members) {
		isTaken := slices.ContainsFunc(v.members, func(other member) bool { return other.replacement == m.session })
		isFit := m.report.State == New || m.report.State == Established
		if isFit && !isTaken && m.session != stopping.session && len(v.heldBy[m.session]) == 0 {
			return m.session
		}
	}
	return sessions.ID{}
}

func (v *View) applyToKey(key string, e *locktype.Event, now time.Time) {
	l := v.locks[key]
	if l == nil {
		l = &lock{key: strings.Clone(key)} // the name may be part of a large message
	}
	v.remove(l)
	r := request{e.Session, e.Hold}
	switch e.Kind {
	case locktype.EventGranted:
		l.waiters = without(l.waiters, r)
		l.holders = append(l.holders, r)
		l.token = e.Token
		l.grantedAt = now
		l.heldSince = now
		if last := v.released[key]; last.by == e.Session {
			l.heldSince = last.heldSince
		}
	case locktype.EventQueued:
		l.waiters = append(l.waiters, r)
		if v.synced && v.stateOf(e.Session) != "" && v.stateOf(l.holder()).Accepts() {
			l.requestedAt, l.requestedLoad = now, v.loads[key]
			v.lastRequest = now
		}
	case locktype.EventLeft, locktype.EventReleased, locktype.EventLost:
		if len(l.holders) > 0 && l.holders[0] == r {
			v.endHold(l, errors.Is(e.Cause, errs.ErrSessionExpired), now)
		}
		l.waiters = without(l.waiters, r)
		l.holders = without(l.holders, r)
	}
	if len(l.holders) > 0 || len(l.waiters) > 0 {
		v.add(l, now)
	} else {
		v.vacate(l, e.Session, e.Kind != locktype.EventReleased, now)
	}
}

// endHold adds the end of a hold to the history of its key.
func (v *View) endHold(l *lock, hasExpired bool, now time.Time) {
	how := released
	switch {
	case !v.list.Has(l.key):
		return
	case !hasExpired && v.stateOf(l.holder()) == Failing:
		how = releasedAsFailing
	case !hasExpired, l.holder() == v.self: // this process lives
	case now.Before(v.outageUntil):
		how = lostInOutage
	default:
		how = lostByDeath
	}
	v.histories.applyEnding(l, how, now)
}

// vacate records that nobody holds or wants a key any more.
func (v *View) vacate(l *lock, last sessions.ID, isLost bool, now time.Time) {
	if !v.list.Has(l.key) {
		v.loads.Delete(l.key)
	}
	if !isLost && last != v.self && v.stateOf(last).Accepts() {
		v.release(l.key, release{by: last, at: now, heldSince: l.heldSince})
	} else {
		v.free(l.key, now)
	}
}

func (v *View) add(l *lock, now time.Time) {
	v.locks[l.key] = l
	v.occupy(l.key, v.stateOf(l.holder()) != "", now)
	if v.heldBy[l.holder()] == nil {
		v.heldBy[l.holder()] = make(lockSet)
	}
	v.heldBy[l.holder()][l.key] = l
	if len(l.waiters) > 0 {
		v.awaited.Set(l.key, l)
	}
}

func (v *View) remove(l *lock) {
	delete(v.locks, l.key)
	v.awaited.Delete(l.key)
	delete(v.heldBy[l.holder()], l.key)
	if len(v.heldBy[l.holder()]) == 0 {
		delete(v.heldBy, l.holder())
	}
}

func without(requests []request, r request) []request {
	return slices.DeleteFunc(requests, func(other request) bool { return other == r })
}
