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
// entry, sessions, claims (lock requests) and jobs. The format is that of a snapshot of at most the given version. The
// snapshot omits other processes' claims, so it does not show who waits for the client's lingering (cached) holds. The
// second result has a Recalled effect for each such hold that has waiters, which asks the client to give it up. The
// caller must hold the state machine's write lock.
func (v View) ClientSnapshot(client sessions.ID, version byte) (snapshot []byte, recalls []Effect) {
	f := v.f
	head := wire.Head{Level: min(f.level, version), Token: f.token, Registry: new(sessions.Registry)}
	queues := make(map[string]*queue.Queue)
	var records []byte // encoded directly, because a client may hold thousands of uncontended locks
	held := 0
	if p := f.registry.Process(client.Replica, client.Epoch); p != nil {
		head.Registry.Restore(*p)
		for s := range p.Sessions() {
			head.Registry.Open(*s)
			records, held = f.table.encodeRecords(records, s.ID, held)
			joint := make(map[uint64][]*queue.Claim)
			f.table.eachQueued(s.ID, func(c *queue.Claim) {
				name, clone := c.Queue().Name, detachedCopy(c)
				if c.Joint() {
					joint[c.Seq] = append(joint[c.Seq], clone)
				}
				q := queues[name]
				if q == nil {
					q = &queue.Queue{Name: name}
					queues[name] = q
				}
				q.SetLimit(c.Queue().Limit())
				if !c.Holds() {
					q.Wait(clone)
					return
				}
				q.Restore(clone)
				recalls = appendRecall(recalls, c)
			})
			for _, parts := range joint {
				queue.Join(parts)
			}
		}
	}
	for _, j := range f.jobList() {
		if j.By == client {
			head.Jobs = append(head.Jobs, j)
		}
	}
	head.Queues = held + len(queues)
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
// protocol: if two releases compute it differently, they always fall back to a full client snapshot.
type Digest struct {
	Count uint64 `json:"Things"` // number of items added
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
func (v View) Digest(p *sessions.Process, version byte) (sum Digest, recalls []Effect) {
	t := &v.f.table
	sum = NewDigest(min(v.f.level, version), sessions.ID{Replica: p.Replica, Epoch: p.Epoch}, p.Batch)
	for s := range p.Sessions() {
		sum.Session(s.ID.Seq)
		for r := t.sessions[t.sessionIndex(s.ID)].first; r != 0; r = t.at(r).next {
			sum.Claim(s.ID.Seq, t.at(r).seq, queue.Exclusive, t.at(r).token)
		}
		t.eachQueued(s.ID, func(c *queue.Claim) {
			sum.Claim(s.ID.Seq, c.Seq, c.Mode, c.Token)
			recalls = appendRecall(recalls, c)
		})
	}
	return sum, recalls
}

// appendRecall appends a Recalled effect if c is a lingering hold with waiters behind it.
func appendRecall(recalls []Effect, c *queue.Claim) []Effect {
	if c.Holds() && c.Is(queue.Lingers) && c.Queue().Waiting() > 0 {
		recalls = append(recalls, Effect{Kind: Recalled, Session: c.Session, RequestSeq: c.Seq, Name: c.Queue().Name})
	}
	return recalls
}

// encodeRecords appends a session's records (uncontended locks) to b, and adds their count to n.
func (t *table) encodeRecords(b []byte, id sessions.ID, n int) ([]byte, int) {
	var view recordView
	for r := t.sessions[t.sessionIndex(id)].first; r != 0; r = t.at(r).next {
		b, n = wire.AppendQueue(b, view.load(t, t.page[r.page()], r.slot())), n+1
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

// detachedCopy returns a copy of c that belongs to no queue.
func detachedCopy(c *queue.Claim) *queue.Claim {
	return &queue.Claim{Session: c.Session, Seq: c.Seq, Mode: c.Mode, Token: c.Token, At: c.At,
		Permits: c.Permits, Slots: c.Slots, Terms: c.Terms, Value: c.Value, State: c.State}
}

// RestoreClientSnapshot decodes a client snapshot. The caller must not apply entries to the result.
func RestoreClientSnapshot(r io.Reader, maxLevel byte) (*FSM, error) {
	return restore(r, maxLevel, true)
}

// NewAtLevel returns an empty state machine at the given feature level.
func NewAtLevel(maxLevel, level byte) *FSM {
	f := New(maxLevel)
	f.level = level
	return f
}
