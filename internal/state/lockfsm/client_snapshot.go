package lockfsm

import (
	"bytes"
	"io"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// ClientSnapshot encodes the part of the state that concerns one client (a process without a replica): its registry
// entry, sessions and claims, and the scheduled jobs whose last run it won. A claim is a lock request's place in the
// queue of one lock. client.Replica holds the client's number, not a replica ID. The format is that of an ordinary
// snapshot, at the lower of the cluster's feature level and maxLevel. The caller must hold the state machine's write
// lock.
//
// The snapshot omits other processes' claims, so it does not show who waits for the client's cached locks: those that
// it keeps after a release, for reuse. The second result has a Recalled effect for each cached lock that has waiters,
// which asks the client to give it up.
func (v View) ClientSnapshot(client sessions.ID, maxLevel byte) (snapshot []byte, recalls []Effect) {
	f := v.f
	head := wire.SnapshotHead{Level: min(f.level, maxLevel), Token: f.token, Registry: new(sessions.Registry)}
	queues := make(map[string]*queue.Queue)
	var records []byte // encoded directly, because a client may hold thousands of uncontended locks
	numRecords := 0    // each record is encoded as a queue with one holder
	if p := f.registry.Process(client.Replica, client.Epoch); p != nil {
		head.Registry.Restore(*p)
		for s := range p.Sessions() {
			head.Registry.Open(*s)
			records, numRecords = f.table.encodeRecords(records, s.ID, numRecords)
			multiName := make(map[uint64][]*queue.Claim) // the parts of each multi-name request, by request number
			f.table.eachQueued(s.ID, func(c *queue.Claim) {
				name, clone := c.Queue().Name, detachedCopy(c)
				if c.Joint() { // c is one part of a request for several names
					multiName[c.Seq] = append(multiName[c.Seq], clone)
				}
				q := queues[name]
				if q == nil {
					q = &queue.Queue{Name: name}
					queues[name] = q
				}
				q.SetLimit(c.Queue().Limit())
				if !c.Holds() {
					q.Wait(clone) // adds a waiter
					return
				}
				q.Restore(clone) // adds a holder
				recalls = appendRecall(recalls, c)
			})
			for _, parts := range multiName {
				queue.Join(parts)
			}
		}
	}
	for _, j := range f.jobList() {
		if j.By == client {
			head.Jobs = append(head.Jobs, j)
		}
	}
	head.Queues = numRecords + len(queues)
	var b bytes.Buffer // writes to it cannot fail
	w := wire.NewSnapshotWriter(&b, head.Level)
	_, _ = w.Write(append(wire.AppendHead(nil, head), records...))
	for _, name := range slices.Sorted(maps.Keys(queues)) {
		_, _ = w.Write(wire.AppendQueue(nil, queues[name]))
	}
	_ = w.Close()
	return b.Bytes(), recalls
}

// A Digest is an order-independent hash of a client's process, sessions and claims. The client and its replica each
// compute one. If the two are equal, a client snapshot would tell the client nothing new. The digest is part of the
// protocol: if two versions of this library compute it differently, they always fall back to a full client snapshot.
type Digest struct {
	Count uint64 `json:"Things"` // number of items added; older releases expect this JSON key
	Hash  uint64 `json:"Hash"`   // sum of their hashes
}

// NewDigest starts the digest of a client whose last applied batch is batch.
func NewDigest(level byte, client sessions.ID, batch uint64) (s Digest) {
	s.add(uint64(level), client.Replica, client.Epoch, batch)
	return s
}

// Session adds an open session.
func (s *Digest) Session(seq uint64) { s.add(seq) }

// Claim adds a claim on one name. token is zero for a waiter.
func (s *Digest) Claim(session, seq uint64, mode queue.Mode, token fencing.Token) {
	s.add(session, seq, uint64(mode), uint64(token))
}

func (s *Digest) add(words ...uint64) {
	h := uint64(len(words))
	for _, w := range words { // the finalizer of SplitMix64
		h = (h ^ w) + 0x9e3779b97f4a7c15
		h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
		h = (h ^ h>>27) * 0x94d049bb133111eb
		h ^= h >> 31
	}
	s.Count++
	s.Hash += h
}

// Digest returns the digest of the state that ClientSnapshot would encode, and the same Recalled effects, at about 1%
// of the cost.
func (v View) Digest(p *sessions.Process, maxLevel byte) (sum Digest, recalls []Effect) {
	t := &v.f.table
	sum = NewDigest(min(v.f.level, maxLevel), sessions.ID{Replica: p.Replica, Epoch: p.Epoch}, p.Batch)
	for s := range p.Sessions() {
		sum.Session(s.ID.Seq)
		for r := t.sessions[t.sessionIndex(s.ID)].firstRecord; r != 0; r = t.recordAt(r).next {
			sum.Claim(s.ID.Seq, t.recordAt(r).seq, queue.Exclusive, t.recordAt(r).token)
		}
		t.eachQueued(s.ID, func(c *queue.Claim) {
			sum.Claim(s.ID.Seq, c.Seq, c.Mode, c.Token)
			recalls = appendRecall(recalls, c)
		})
	}
	return sum, recalls
}

// appendRecall appends a Recalled effect if c holds a cached lock (the flag Lingers) that has waiters.
func appendRecall(recalls []Effect, c *queue.Claim) []Effect {
	if c.Holds() && c.Is(queue.Lingers) && c.Queue().Waiting() > 0 {
		recalls = append(recalls, Effect{Kind: Recalled, Session: c.Session, RequestSeq: c.Seq, Name: c.Queue().Name})
	}
	return recalls
}

// encodeRecords appends a session's records (uncontended locks in compact form) to b, each encoded as a queue. It adds
// their count to n.
func (t *table) encodeRecords(b []byte, id sessions.ID, n int) ([]byte, int) {
	var scratch recordView
	for r := t.sessions[t.sessionIndex(id)].firstRecord; r != 0; r = t.recordAt(r).next {
		b, n = wire.AppendQueue(b, scratch.asQueue(t, t.pages[r.page()], r.slot())), n+1
	}
	return b, n
}

// eachQueued calls f for each claim that a session has in a queue, once per name of a multi-name request.
func (t *table) eachQueued(id sessions.ID, f func(c *queue.Claim)) {
	claims := t.sessions[t.sessionIndex(id)].claims
	for _, seq := range slices.Sorted(maps.Keys(claims)) {
		for _, c := range claims[seq].Parts() {
			f(c)
		}
	}
}

// detachedCopy returns a copy of c that belongs to no queue. Permits is the number of a semaphore's permits that c
// requests, and Slots lists the indexes of those that it holds. Terms are the time limits of the hold.
func detachedCopy(c *queue.Claim) *queue.Claim {
	return &queue.Claim{Session: c.Session, Seq: c.Seq, Mode: c.Mode, Token: c.Token, At: c.At,
		Permits: c.Permits, Slots: c.Slots, Terms: c.Terms, Value: c.Value, State: c.State}
}

// RestoreClientSnapshot decodes a client snapshot. The caller must not apply entries to the result.
func RestoreClientSnapshot(r io.Reader, maxLevel byte) (*FSM, error) {
	return restore(r, maxLevel, true /* clientOnly */)
}

// NewAtLevel returns an empty state machine at the given feature level.
func NewAtLevel(maxLevel, level byte) *FSM {
	f := New(maxLevel)
	f.level = level
	return f
}
