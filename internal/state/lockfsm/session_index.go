package lockfsm

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A sessionEntry indexes all claims (lock requests) of one live session. Uncontended holds are stored as compact
// records, and all other claims are in queues.
type sessionEntry struct {
	id         sessions.ID
	first      ref                     // head of the linked list of the session's records
	numRecords int                     // length of that list
	claims     map[uint64]*queue.Claim // claims in queues, by request number; for a multi-name request, its first part
	waits      uint64                  // number of waiting claims
}

func (t *table) init() {
	if t.byID == nil {
		t.byID = make(map[sessions.ID]uint32)
		t.sessions = make([]sessionEntry, 1)
	}
}

// addSession creates the entry of a session if it has none.
func (t *table) addSession(id sessions.ID) {
	if t.sessionIndex(id) != 0 {
		return
	}
	t.init()
	m := uint32(len(t.sessions))
	if k := len(t.freeSessions); k > 0 {
		m, t.freeSessions = t.freeSessions[k-1], t.freeSessions[:k-1]
		t.sessions[m] = sessionEntry{id: id}
	} else {
		t.sessions = append(t.sessions, sessionEntry{id: id})
	}
	t.byID[id] = m
}

// removeSession deletes a session's entry, frees its records and removes its claims from their queues, except those for
// which stays returns true. It returns the affected queues, in which the caller must then grant the next waiters.
func (t *table) removeSession(id sessions.ID, stays func(*queue.Claim) bool) (queues []*queue.Queue) {
	m := t.sessionIndex(id)
	if m == 0 {
		return nil
	}
	for r := t.sessions[m].first; r != 0; r = t.sessions[m].first {
		t.removeRecord(r, Hash(t.nameAt(r)))
	}
	claims := t.sessions[m].claims
	t.queued -= len(claims)
	for _, seq := range slices.Sorted(maps.Keys(claims)) {
		if stays(claims[seq]) {
			continue
		}
		for _, c := range claims[seq].Parts() {
			queues = append(queues, c.Queue())
			t.beforeQueueWrite(c.Queue())
			c.Leave()
		}
	}
	t.sessions[m] = sessionEntry{}
	t.freeSessions = append(t.freeSessions, m)
	delete(t.byID, id)
	return queues
}

// waits returns the number of waiting claims of a session.
func (t *table) waits(id sessions.ID) uint64 { return t.sessions[t.sessionIndex(id)].waits }

// counts returns the number of locks that a session holds and waits for.
func (t *table) counts(id sessions.ID) (holds, waits int) {
	entry := &t.sessions[t.byID[id]]
	for _, c := range entry.claims {
		if c.Holds() {
			holds += len(c.Parts())
		}
	}
	return entry.numRecords + holds, int(entry.waits)
}

// eachClaim calls f for every claim of a session, once per name of a multi-name request. It goes in request order,
// which is the same on every replica.
func (t *table) eachClaim(id sessions.ID, f func(c *queue.Claim, name string)) {
	m := t.sessionIndex(id)
	if m == 0 {
		return
	}
	var records []ref
	for r := t.sessions[m].first; r != 0; r = t.at(r).next {
		records = append(records, r)
	}
	slices.SortFunc(records, func(a, b ref) int { return cmp.Compare(t.at(a).seq, t.at(b).seq) })
	visitRecords := func(upTo uint64) {
		for ; len(records) > 0 && t.at(records[0]).seq <= upTo; records = records[1:] {
			c := t.claimOf(t.at(records[0]))
			c.Token = t.at(records[0]).token
			f(&c, t.nameAt(records[0]))
		}
	}
	claims := t.sessions[m].claims
	for _, seq := range slices.Sorted(maps.Keys(claims)) {
		visitRecords(seq)
		for _, c := range claims[seq].Parts() {
			f(c, c.Queue().Name)
		}
	}
	visitRecords(math.MaxUint64)
}

// sessionIndex returns the index of a live session in t.sessions, or 0. It caches the result, so it needs the write
// lock.
func (t *table) sessionIndex(id sessions.ID) uint32 {
	if len(t.sessions) > 0 && t.sessions[t.lastSession].id == id && !id.IsZero() {
		return t.lastSession
	}
	m := t.byID[id]
	if m != 0 {
		t.lastSession = m
	}
	return m
}

// index adds a claim to its session's entry.
func (t *table) index(c *queue.Claim) {
	entry := &t.sessions[t.sessionIndex(c.Session)]
	if entry.claims == nil {
		entry.claims = make(map[uint64]*queue.Claim)
	}
	if entry.claims[c.Seq] == nil {
		t.queued++
	}
	entry.claims[c.Seq] = c
}

// unindex removes a claim from its session's entry, if it is there.
func (t *table) unindex(c *queue.Claim) {
	entry := &t.sessions[t.sessionIndex(c.Session)]
	if entry.claims[c.Seq] != nil {
		t.queued--
	}
	delete(entry.claims, c.Seq)
	if len(entry.claims) == 0 {
		entry.claims = nil // Go maps never shrink
	}
}
