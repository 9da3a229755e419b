package machine

import (
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// fewHolders is the number of holders up to which each rejection gets its own copy of the holder list.
	fewHolders = 64
	// effectsPerHolder sets the lifetime of the cache: it is dropped after this many effects (results of applying log
	// entries) per copied holder. This amortizes the next copy, and frees the lists of locks for which requests are no
	// longer rejected.
	effectsPerHolder = 8
)

// holderLists caches the holders of locks that have many. The error for a rejected request lists all holders, and
// copying them for each rejection would stall the apply loop. Instead, a rejection captures a version of the cached
// list in constant time, and its caller builds the slice later. Machine.mu guards the cache.
type holderLists struct {
	byName    map[string]*holderList
	bySession map[sessions.ID]map[*holderList]bool // needed because an Ended effect does not name the session's locks
	copied    int                                  // total holders in the bases of all lists
	effects   int                                  // effects seen since the first list was created
}

// A holderList is a copy of a lock's holders plus an append-only log of later changes. Neither is ever overwritten, so
// a version is a prefix of the log.
type holderList struct {
	name        string
	base        []locktype.Holder
	changes     []holderChange
	buildLatest func() []locktype.Holder // memoized, so that rejections share its result; nil until needed
}

// A holdID identifies a hold by its session and the sequence number of its request. A Holder has that number in Hold.
type holdID struct {
	session sessions.ID
	seq     uint64
}

func idOf(h *locktype.Holder) holdID { return holdID{h.Session, h.Hold} }

type holderChange struct {
	kind   changeKind
	id     holdID
	holder *locktype.Holder // set for holdGranted and holdUpdated
}

type changeKind uint8

const (
	holdGranted  changeKind = iota
	holdUpdated             // the value or the token changed
	holdRetained            // released, but retained until its minimum hold time has elapsed
	holdEnded               // released or lost
	sessionEnded            // ends all of the session's holds that are not retained
)

// lazyHolders returns a function that returns the current holders of q. The function may be called later, without a
// lock.
func (hl *holderLists) lazyHolders(state lockfsm.View, q *queue.Queue) func() []locktype.Holder {
	list := hl.byName[q.Name]
	if list == nil {
		list = &holderList{name: q.Name, base: holders(state, q, allHolders)}
		if hl.byName == nil {
			hl.byName, hl.bySession = make(map[string]*holderList), make(map[sessions.ID]map[*holderList]bool)
		}
		hl.byName[q.Name] = list
		hl.copied += len(list.base)
		for i := range list.base {
			hl.register(list, list.base[i].Session)
		}
	}
	if list.buildLatest == nil {
		base, changes := list.base, list.changes
		list.buildLatest = sync.OnceValue(func() []locktype.Holder { return replay(base, changes) })
	}
	return list.buildLatest
}

func (hl *holderLists) register(list *holderList, id sessions.ID) {
	if hl.bySession[id] == nil {
		hl.bySession[id] = make(map[*holderList]bool)
	}
	hl.bySession[id][list] = true
}

// drop removes a list and frees its holders. The empty list stays in bySession until the whole cache is dropped.
func (hl *holderLists) drop(list *holderList) {
	delete(hl.byName, list.name)
	hl.copied -= len(list.base)
	*list = holderList{}
}

// applyEffects updates the lists with the effects of one entry. state is the state after that entry.
func (hl *holderLists) applyEffects(state lockfsm.View, effects []lockfsm.Effect) {
	if hl.effects += len(effects); hl.effects > effectsPerHolder*hl.copied {
		*hl = holderLists{}
		return
	}
	// unrecorded has the holds that the entry granted or updated and then released. state.Claim does not find them,
	// because a released hold no longer belongs to its session.
	var unrecorded map[holdID]bool
	for i := range effects {
		e := &effects[i]
		id, list := holdID{e.Session, e.RequestSeq}, hl.byName[e.Name]
		switch {
		case e.Kind == lockfsm.Ended:
			for list := range hl.bySession[e.Session] {
				hl.record(state, list, holderChange{kind: sessionEnded, id: id})
			}
			delete(hl.bySession, e.Session)
		case e.Kind == lockfsm.Resumed:
			hl.recordResume(state, e.Session)
		case list == nil:
		case e.Kind == lockfsm.Granted, e.Kind == lockfsm.ValuePublished:
			kind := holdUpdated
			if e.Kind == lockfsm.Granted {
				kind = holdGranted
			}
			if c := state.Claim(e.Session, e.Name, e.RequestSeq); c != nil {
				hl.register(list, e.Session)
				hl.record(state, list, holderChange{kind, id, new(holderOf(state, c))})
				continue
			}
			if unrecorded == nil {
				unrecorded = make(map[holdID]bool)
			}
			unrecorded[id] = true
		case e.Kind == lockfsm.RetainedForMinHold && unrecorded[id]:
			// The released hold keeps the lock until its MinHold elapses, so the list must show it. Its details could
			// be found only by scanning all holders of the lock, so drop the list instead.
			hl.drop(list)
		case e.Kind == lockfsm.RetainedForMinHold:
			hl.record(state, list, holderChange{kind: holdRetained, id: id})
		case e.Kind == lockfsm.Released, e.Kind == lockfsm.Lost:
			hl.record(state, list, holderChange{kind: holdEnded, id: id})
		}
	}
}

// recordResume records the new tokens that the holds of a client (a process without a replica) get when it restarts and
// resumes its sessions. It reads them from the state, because the state machine emits effects for them only while a
// watch is active.
func (hl *holderLists) recordResume(state lockfsm.View, client sessions.ID) {
	p := state.Registry().Process(client.Replica, client.Epoch) // for a client, Replica is the client number
	if p == nil {
		return
	}
	for s := range p.Sessions() {
		if len(hl.bySession[s.ID]) == 0 {
			continue
		}
		state.Claims(s.ID, func(c *queue.Claim, name string) {
			if list := hl.byName[name]; list != nil && c.Holds() {
				hl.record(state, list, holderChange{holdUpdated, holdID{c.Session, c.Seq}, new(holderOf(state, c))})
			}
		})
	}
}

// record appends a change to a list. It drops the list instead if few holders are left, or if a new copy would be
// cheaper than a replay.
//
// An exclusive lock has one holder, so it never has a list. That is why there is no changeKind for the events of
// exclusive holds, such as a downgrade.
func (hl *holderLists) record(state lockfsm.View, list *holderList, change holderChange) {
	if list.base == nil { // already dropped
		return
	}
	if q := state.Queue(list.name); q == nil || q.Holding() <= fewHolders || len(list.changes) >= 2*min(len(list.base), q.Holding()) {
		hl.drop(list)
		return
	}
	list.changes, list.buildLatest = append(list.changes, change), nil
}

// replay applies the changes to base and returns the holders in a new slice, in grant order.
func replay(base []locktype.Holder, changes []holderChange) []locktype.Holder {
	var granted []*locktype.Holder
	updated, retained, ended := make(map[holdID]*locktype.Holder), make(map[holdID]bool), make(map[holdID]bool)
	endedSessions := make(map[sessions.ID]bool)
	for _, c := range changes {
		switch c.kind {
		case holdGranted:
			granted = append(granted, c.holder)
		case holdUpdated:
			updated[c.id] = c.holder
		case holdRetained:
			retained[c.id] = true
		case holdEnded:
			ended[c.id] = true
		case sessionEnded:
			endedSessions[c.id.session] = true
		}
	}
	all := make([]locktype.Holder, 0, len(base)+len(granted))
	add := func(h locktype.Holder) {
		id := idOf(&h)
		if latest := updated[id]; latest != nil {
			h = *latest
		}
		h.Released = h.Released || retained[id] // a Holder with this flag stays listed until its minimum hold time has elapsed
		if endedSessions[h.Session] {
			h.Owner = ""
		}
		if !ended[id] && (h.Released || !endedSessions[h.Session]) {
			all = append(all, h)
		}
	}
	for i := range base {
		add(base[i])
	}
	for _, h := range granted {
		add(*h)
	}
	return slices.Clip(all) // callers share the slice, so an append must copy
}
