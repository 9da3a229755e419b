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
	// fewHolders is the number of holders up to which each refusal gets its own copy of them.
	fewHolders = 64
	// effectsPerHolder is for how many effects the lists are kept, for each holder that was copied into them.
	// That amortizes the next copy, and frees the lists of locks that are no longer refused.
	effectsPerHolder = 8
)

// holderLists follow the holders of locks that have many, and were refused to this process. A refusal takes a version
// of a list in constant time, and its caller builds that version outside the apply loop. Machine.mu guards them.
type holderLists struct {
	byName    map[string]*holderList
	bySession map[sessions.ID]map[*holderList]bool // the end of a session does not name its locks
	copied    int                                  // holders in the bases of all lists
	effects   int                                  // since the first list was made
}

// A holderList is a copy of a lock's holders and the changes since. Neither is ever overwritten, so a version is a prefix of the changes.
type holderList struct {
	name    string
	base    []locktype.Holder
	changes []holderChange
	version func() []locktype.Holder // the latest, which refusals share; nil until one asks
}

type holdID struct {
	session sessions.ID
	hold    uint64
}

func idOf(h *locktype.Holder) holdID { return holdID{h.Session, h.Hold} }

type holderChange struct {
	kind   changeKind
	id     holdID
	holder *locktype.Holder // of holdGranted and holdUpdated
}

type changeKind uint8

const (
	holdGranted  changeKind = iota
	holdUpdated             // it has another value or token
	holdKept                // it was released, and MinHold keeps it
	holdEnded               // it was released or lost
	sessionEnded            // and with it all its holds that are not kept
)

// now returns a function that gives the holders of l as they are now. It may be called later and without a lock.
func (a *holderLists) now(state lockfsm.View, l *queue.Queue) func() []locktype.Holder {
	list := a.byName[l.Name]
	if list == nil {
		list = &holderList{name: l.Name, base: holders(state, l, l.Holding())}
		if a.byName == nil {
			a.byName, a.bySession = make(map[string]*holderList), make(map[sessions.ID]map[*holderList]bool)
		}
		a.byName[l.Name] = list
		a.copied += len(list.base)
		for i := range list.base {
			a.register(list, list.base[i].Session)
		}
	}
	if list.version == nil {
		base, changes := list.base, list.changes
		list.version = sync.OnceValue(func() []locktype.Holder { return replay(base, changes) })
	}
	return list.version
}

func (a *holderLists) register(list *holderList, id sessions.ID) {
	if a.bySession[id] == nil {
		a.bySession[id] = make(map[*holderList]bool)
	}
	a.bySession[id][list] = true
}

// drop forgets a list. It stays in bySession until all are dropped, without its holders.
func (a *holderLists) drop(list *holderList) {
	delete(a.byName, list.name)
	a.copied -= len(list.base)
	*list = holderList{}
}

// follow records what an entry has done to the lists. The state is that after the entry.
func (a *holderLists) follow(state lockfsm.View, effects []lockfsm.Effect) {
	if a.effects += len(effects); a.effects > effectsPerHolder*a.copied {
		*a = holderLists{}
		return
	}
	var unseen map[holdID]bool // holds that the entry granted or updated, and also released
	for i := range effects {
		e := &effects[i]
		id, list := holdID{e.Session, e.Hold}, a.byName[e.Name]
		switch {
		case e.Kind == lockfsm.Ended:
			for list := range a.bySession[e.Session] {
				a.record(state, list, holderChange{kind: sessionEnded, id: id})
			}
			delete(a.bySession, e.Session)
		case e.Kind == lockfsm.Resumed:
			a.resumed(state, e.Session)
		case list == nil:
		case e.Kind == lockfsm.Granted, e.Kind == lockfsm.Published:
			kind := holdUpdated
			if e.Kind == lockfsm.Granted {
				kind = holdGranted
			}
			if c := state.Claim(e.Session, e.Name, e.Hold); c != nil {
				a.register(list, e.Session)
				a.record(state, list, holderChange{kind, id, new(holderOf(state, c))})
				continue
			}
			if unseen == nil {
				unseen = make(map[holdID]bool)
			}
			unseen[id] = true
		case e.Kind == lockfsm.Kept && unseen[id]: // it still holds, and only a scan of the queue would find it
			a.drop(list)
		case e.Kind == lockfsm.Kept:
			a.record(state, list, holderChange{kind: holdKept, id: id})
		case e.Kind == lockfsm.Released, e.Kind == lockfsm.Lost:
			a.record(state, list, holderChange{kind: holdEnded, id: id})
		}
	}
}

// resumed records the new tokens of a client's holds, which have effects only while somebody watches.
func (a *holderLists) resumed(state lockfsm.View, client sessions.ID) {
	p := state.Registry().Process(client.Replica, client.Epoch)
	if p == nil {
		return
	}
	for s := range p.Sessions() {
		if len(a.bySession[s.ID]) == 0 {
			continue
		}
		state.Claims(s.ID, func(c *queue.Claim, name string) {
			if list := a.byName[name]; list != nil && c.Holds() {
				a.record(state, list, holderChange{holdUpdated, holdID{c.Session, c.Seq}, new(holderOf(state, c))})
			}
		})
	}
}

// record adds a change to a list. It drops the list instead if a new copy is cheaper than a replay. So a
// list has only shared and counted holds, which do not linger and are not downgraded.
func (a *holderLists) record(state lockfsm.View, list *holderList, change holderChange) {
	if list.base == nil { // it was dropped
		return
	}
	if l := state.Queue(list.name); l == nil || l.Holding() <= fewHolders || len(list.changes) >= 2*min(len(list.base), l.Holding()) {
		a.drop(list)
		return
	}
	list.changes, list.version = append(list.changes, change), nil
}

// replay returns a new slice with the holders after the changes, in the order of their grants.
func replay(base []locktype.Holder, changes []holderChange) []locktype.Holder {
	var granted []*locktype.Holder
	updated, kept, ended := make(map[holdID]*locktype.Holder), make(map[holdID]bool), make(map[holdID]bool)
	endedSessions := make(map[sessions.ID]bool)
	for _, c := range changes {
		switch c.kind {
		case holdGranted:
			granted = append(granted, c.holder)
		case holdUpdated:
			updated[c.id] = c.holder
		case holdKept:
			kept[c.id] = true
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
		h.Released = h.Released || kept[id]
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
	return slices.Clip(all) // so that one caller's append does not show to another
}
