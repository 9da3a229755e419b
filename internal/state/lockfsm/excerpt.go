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

// Excerpt returns what the state has of one client, as a snapshot of at most a version: its process,
// sessions, claims and jobs. What others hold or wait for is not in it, so of a lingering hold that
// others wait for, it returns the recall beside it. Its caller holds the lock as for a change.
func (v View) Excerpt(client sessions.ID, version byte) (snapshot []byte, recalls []Effect) {
	f := v.f
	head := wire.Head{Level: min(f.level, version), Token: f.token, Registry: new(sessions.Registry)}
	queues := make(map[string]*queue.Queue)
	var alone []byte // a client may have thousands of locks for which nobody waits, and they are not to cost much
	held := 0
	if p := f.registry.Process(client.Replica, client.Epoch); p != nil {
		head.Registry.Restore(*p)
		for s := range p.Sessions() {
			head.Registry.Open(*s)
			alone, held = f.table.encodeAlone(alone, s.ID, held)
			joint := make(map[uint64][]*queue.Claim)
			f.table.eachQueued(s.ID, func(c *queue.Claim) {
				name, own := c.Queue().Name, alike(c)
				if c.Joint() {
					joint[c.Seq] = append(joint[c.Seq], own)
				}
				l := queues[name]
				if l == nil {
					l = &queue.Queue{Name: name}
					queues[name] = l
				}
				l.SetLimit(c.Queue().Limit())
				if !c.Holds() {
					l.Wait(own)
					return
				}
				l.Restore(own)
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
	var b bytes.Buffer // it takes everything
	w := wire.NewSnapshotWriter(&b, head.Level)
	_, _ = w.Write(append(wire.AppendHead(nil, head), alone...))
	for _, name := range slices.Sorted(maps.Keys(queues)) {
		_, _ = w.Write(wire.AppendQueue(nil, queues[name]))
	}
	_ = w.Close()
	return b.Bytes(), recalls
}

// A Sum says what a client has in a state: its process, sessions and claims, in any order. Both ends of a link make one, the
// client of what it knows, and two are equal if an excerpt would tell the client nothing new. It is part of what they say to
// each other: a version that sums up anything else is sent excerpts by the others, and sends them.
type Sum struct{ Things, Hash uint64 }

// SumOf begins the sum of a client whose last batch this is.
func SumOf(level byte, client sessions.ID, batch uint64) (s Sum) {
	s.add(uint64(level), client.Replica, client.Epoch, batch)
	return s
}

// Session adds an open session.
func (s *Sum) Session(seq uint64) { s.add(seq) }

// Claim adds a claim on one name. Its token is zero while it waits.
func (s *Sum) Claim(session, seq uint64, mode queue.Mode, token fencing.Token) {
	s.add(session, seq, uint64(mode), uint64(token))
}

func (s *Sum) add(words ...uint64) {
	h := uint64(len(words))
	for _, w := range words { // the finalizer of SplitMix64
		h = (h ^ w) + 0x9e3779b97f4a7c15
		h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
		h = (h ^ h>>27) * 0x94d049bb133111eb
		h ^= h >> 31
	}
	s.Things++
	s.Hash += h
}

// Sum sums up what Excerpt returns, and returns the same recalls. It costs a hundredth of that.
func (v View) Sum(p *sessions.Process, version byte) (sum Sum, recalls []Effect) {
	t := &v.f.table
	sum = SumOf(min(v.f.level, version), sessions.ID{Replica: p.Replica, Epoch: p.Epoch}, p.Batch)
	for s := range p.Sessions() {
		sum.Session(s.ID.Seq)
		for r := t.members[t.member(s.ID)].first; r != 0; r = t.at(r).next {
			sum.Claim(s.ID.Seq, t.at(r).seq, queue.Exclusive, t.at(r).token)
		}
		t.eachQueued(s.ID, func(c *queue.Claim) {
			sum.Claim(s.ID.Seq, c.Seq, c.Mode, c.Token)
			recalls = appendRecall(recalls, c)
		})
	}
	return sum, recalls
}

// appendRecall appends the recall of a lingering hold for which others wait.
func appendRecall(recalls []Effect, c *queue.Claim) []Effect {
	if c.Holds() && c.Is(queue.Lingers) && c.Queue().Waiting() > 0 {
		recalls = append(recalls, Effect{Kind: Recalled, Session: c.Session, Hold: c.Seq, Name: c.Queue().Name})
	}
	return recalls
}

// encodeAlone appends to b the locks that a session holds and that are no queues, and adds their number to n.
func (t *table) encodeAlone(b []byte, id sessions.ID, n int) ([]byte, int) {
	var view recordView
	for r := t.members[t.member(id)].first; r != 0; r = t.at(r).next {
		b, n = wire.AppendQueue(b, view.of(t, t.page[r.page()], r.slot())), n+1
	}
	return b, n
}

// eachQueued shows every claim of a session that is in a queue, each of several names by itself.
func (t *table) eachQueued(id sessions.ID, f func(c *queue.Claim)) {
	own := t.members[t.member(id)].claims
	for _, seq := range slices.Sorted(maps.Keys(own)) {
		for _, c := range own[seq].Parts() {
			f(c)
		}
	}
}

// alike returns a claim that says the same as c and stands in no queue.
func alike(c *queue.Claim) *queue.Claim {
	return &queue.Claim{Session: c.Session, Seq: c.Seq, Mode: c.Mode, Token: c.Token, At: c.At,
		Permits: c.Permits, Slots: c.Slots, Terms: c.Terms, Value: c.Value, State: c.State}
}

// RestoreExcerpt reads an excerpt. No entry is to be applied to it.
func RestoreExcerpt(r io.Reader, speaks byte) (*FSM, error) { return restore(r, speaks, true) }

// NewOfLevel returns an empty state of which only the feature level is known.
func NewOfLevel(speaks, level byte) *FSM {
	f := New(speaks)
	f.level = level
	return f
}
