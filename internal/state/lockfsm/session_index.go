package lockfsm

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A sessionEntry indexes all lock requests of one live session. An uncontended hold is stored as a compact record. Any
// other request has one claim in the queue of each of its names, and these claims are its parts.
type sessionEntry struct {
	id          sessions.ID
	firstRecord recordRef               // head of the linked list of the session's records
	numRecords  int                     // length of that list
	claims      map[uint64]*queue.Claim // claims in queues, by request number; for a multi-name request, its first part
	waits       uint64                  // number of waiting claims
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
	idx := uint32(len(t.sessions))
	if k := len(t.freeSessions); k > 0 {
		idx, t.freeSessions = t.freeSessions[k-1], t.freeSessions[:k-1]
		t.sessions[idx] = sessionEntry{id: id}
	} else {
		t.sessions = append(t.sessions, sessionEntry{id: id})
	}
	t.byID[id] = idx
}

// removeSession deletes a session's entry, frees its records and removes its claims from their queues, except those for
// which stays returns true. It returns the affected queues, in which the caller must then grant the next waiters.
func (t *table) removeSession(id sessions.ID, stays func(*queue.Claim) bool) (queues []*queue.Queue) {
	idx := t.sessionIndex(id)
	if idx == 0 {
		return nil
	}
	for r := t.sessions[idx].firstRecord; r != 0; r = t.sessions[idx].firstRecord {
		t.removeRecord(r, Hash(t.nameAt(r)))
	}
	claims := t.sessions[idx].claims
	t.requestsInQueues -= len(claims) // including those that stay, which no longer belong to a session
	for _, seq := range slices.Sorted(maps.Keys(claims)) {
		if stays(claims[seq]) {
			continue
		}
		for _, c := range claims[seq].Parts() {
			queues = append(queues, c.Queue())
			t.saveQueueBeforeChange(c.Queue())
			c.Leave()
		}
	}
	t.sessions[idx] = sessionEntry{}
	t.freeSessions = append(t.freeSessions, idx)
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

// eachHoldAndWait calls f for every claim of a session, once per name of a multi-name request, and with a temporary
// claim for each record. It goes in request order, which is the same on every replica.
func (t *table) eachHoldAndWait(id sessions.ID, f func(c *queue.Claim, name string)) {
	idx := t.sessionIndex(id)
	if idx == 0 {
		return
	}
	var records []recordRef
	for r := t.sessions[idx].firstRecord; r != 0; r = t.recordAt(r).next {
		records = append(records, r)
	}
	slices.SortFunc(records, func(a, b recordRef) int { return cmp.Compare(t.recordAt(a).seq, t.recordAt(b).seq) })
	visitRecords := func(upTo uint64) {
		for ; len(records) > 0 && t.recordAt(records[0]).seq <= upTo; records = records[1:] {
			c := t.claimOf(t.recordAt(records[0]))
			c.Token = t.recordAt(records[0]).token
			f(&c, t.nameAt(records[0]))
		}
	}
	t.eachQueued(id, func(c *queue.Claim) {
		visitRecords(c.Seq)
		f(c, c.Queue().Name)
	})
	visitRecords(math.MaxUint64)
}

// sessionIndex returns the index of a live session in t.sessions, or 0. It caches the result, so it needs the write
// lock.
func (t *table) sessionIndex(id sessions.ID) uint32 {
	if len(t.sessions) > 0 && t.sessions[t.lastSession].id == id && !id.IsZero() {
		return t.lastSession
	}
	idx := t.byID[id]
	if idx != 0 {
		t.lastSession = idx
	}
	return idx
}

// addToSession adds a claim to its session's entry.
func (t *table) addToSession(c *queue.Claim) {
	entry := &t.sessions[t.sessionIndex(c.Session)]
	if entry.claims == nil {
		entry.claims = make(map[uint64]*queue.Claim)
	}
	if entry.claims[c.Seq] == nil {
		t.requestsInQueues++
	}
	entry.claims[c.Seq] = c
}

// removeFromSession removes a claim from its session's entry, if it is there.
func (t *table) removeFromSession(c *queue.Claim) {
	entry := &t.sessions[t.sessionIndex(c.Session)]
	if entry.claims[c.Seq] != nil {
		t.requestsInQueues--
	}
	delete(entry.claims, c.Seq)
	if len(entry.claims) == 0 {
		entry.claims = nil // Go maps never shrink
	}
}
