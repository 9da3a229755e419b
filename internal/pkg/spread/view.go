package spread

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A View is what a watch of the prefix has shown of the members and of the locks of the keys.
type View struct {
	prefix  string
	synced  bool     // the snapshot is complete
	members []member // oldest first
	locks   lockSet  // a free key has no entry

	// These indexes let a plan look only at the keys that may move.
	heldBy    map[sessions.ID]lockSet
	awaited   lockSet              // the locks that have waiters
	list      *List                // of the last plan
	freeSince map[string]time.Time // the free keys of that list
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
	state  State
	listed int
}

type lock struct {
	key       string
	holders   []request // several only if another program has taken the name in shared or counted mode
	waiters   []request
	token     fencing.Token
	grantedAt time.Time // when the view learned of the grant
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

// NewView returns a view that has seen no event.
func NewView(prefix string) *View {
	v := &View{prefix: prefix, freeSince: make(map[string]time.Time)}
	v.forgetLocks()
	return v
}

func (v *View) forgetLocks() {
	v.synced = false
	v.members = nil
	v.locks = make(lockSet)
	v.heldBy = make(map[sessions.ID]lockSet)
	v.awaited = make(lockSet)
}

// setList finds the free keys of a list.
func (v *View) setList(list *List, now time.Time) {
	freeSince := make(map[string]time.Time)
	for _, k := range list.all() {
		if v.locks[k.key] == nil {
			freeSince[k.key] = cmp.Or(v.freeSince[k.key], now)
		}
	}
	v.list = list
	v.freeSince = freeSince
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
	Eventual                  // a load has changed
	Urgent                    // a key may be waiting for this member
)

// UrgencyOf returns the urgency of an event that was just applied, for the member with this session.
func (v *View) UrgencyOf(e *locktype.Event, self sessions.ID) Urgency {
	key, isAboutOneLock := strings.CutPrefix(e.Name, v.prefix)
	if !isAboutOneLock || key == LockSuffix {
		return Urgent
	}
	l := v.locks[key]
	isFree := l == nil
	switch {
	case isFree && v.list.Has(key):
		return Urgent
	case !isFree && (l.holder() == self || l.successor() == self):
		return Urgent
	case slices.ContainsFunc(v.members, func(m member) bool { return m.session == e.Session }), v.list.Has(key):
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
	}
	for _, w := range info.Waiters {
		v.applyChange(&locktype.Event{Kind: locktype.EventQueued, Name: info.Name, Session: w.Session, Hold: w.Hold}, now)
	}
}

func (v *View) applyChange(e *locktype.Event, now time.Time) {
	if key := strings.TrimPrefix(e.Name, v.prefix); key == LockSuffix {
		v.applyToMembers(e)
	} else {
		v.applyToKey(key, e, now)
	}
}

func (v *View) applyToMembers(e *locktype.Event) {
	r := request{e.Session, e.Hold}
	index := slices.IndexFunc(v.members, func(m member) bool { return m.request == r })
	report, isReport := ParseReport(e.Value)
	switch {
	case e.Kind == locktype.EventGranted && isReport:
		v.members = append(v.members, member{request: r, state: report.State, listed: report.Keys})
	case index < 0:
	case e.Kind == locktype.EventValue:
		v.members[index].state = report.State
		v.members[index].listed = report.Keys
	case e.Kind == locktype.EventReleased, e.Kind == locktype.EventLost:
		v.members = slices.Delete(v.members, index, index+1)
	}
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
	case locktype.EventQueued:
		l.waiters = append(l.waiters, r)
	case locktype.EventLeft, locktype.EventReleased, locktype.EventLost:
		l.waiters = without(l.waiters, r)
		l.holders = without(l.holders, r)
	}
	if len(l.holders) > 0 || len(l.waiters) > 0 {
		v.add(l)
	} else if v.list.Has(l.key) {
		v.freeSince[l.key] = now
	}
}

func (v *View) add(l *lock) {
	v.locks[l.key] = l
	delete(v.freeSince, l.key)
	if v.heldBy[l.holder()] == nil {
		v.heldBy[l.holder()] = make(lockSet)
	}
	v.heldBy[l.holder()][l.key] = l
	if len(l.waiters) > 0 {
		v.awaited[l.key] = l
	}
}

func (v *View) remove(l *lock) {
	delete(v.locks, l.key)
	delete(v.awaited, l.key)
	delete(v.heldBy[l.holder()], l.key)
	if len(v.heldBy[l.holder()]) == 0 {
		delete(v.heldBy, l.holder())
	}
}

func without(requests []request, r request) []request {
	return slices.DeleteFunc(requests, func(other request) bool { return other == r })
}
