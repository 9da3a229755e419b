package replica

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// tagLen is what a proposal is longer in the log than the entry that it carries: a
// number by which its proposer knows it again when it is applied here.
const tagLen = 8

// plainEncoding is the engine's first byte of a command that is of version 0 and not compressed.
const plainEncoding = 0

// maxQueuedFrames bounds what waits for one replica: more than all groups together have under
// way.
const maxQueuedFrames = 1024

// A forwarder takes proposals from a replica that follows to the one that leads.
// The engine would do that too, but only behind whatever its one loop is about to
// write and sync: that is a sync more than the way needs. What gets lost is
// proposed again by whoever waits for it.
type forwarder struct {
	mu      sync.Mutex
	lastTag uint64
	waiting map[uint64]chan struct{}
	queues  map[uint64]*sendQueue // by replica
}

// An sendQueue is the way to one replica. Nobody dials or writes with a lock held that
// another replica's way needs, and no caller does: a frozen former leader would keep its
// callers from turning to the new one.
type sendQueue struct {
	link *peer.Link // used by drain

	mu       sync.Mutex
	frames   []*queuedFrame // of none has the writing begun
	draining bool
}

// A queuedFrame is a proposal on its way.
type queuedFrame struct {
	kind    peer.Kind
	payload []byte
	failed  chan struct{} // closed when it could not be sent
}

func newForwarder() *forwarder {
	return &forwarder{
		lastTag: rand.Uint64(), // so that no former incarnation's numbers come again
		waiting: make(map[uint64]chan struct{}),
		queues:  make(map[uint64]*sendQueue),
	}
}

// tag returns the entry as the engine has it in the log, with a number before it, and what is
// closed once it was applied here.
func (f *forwarder) tag(entry []byte) (cmd []byte, tag uint64, applied <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastTag++
	ch := make(chan struct{})
	f.waiting[f.lastTag] = ch
	cmd = append(make([]byte, 0, 1+tagLen+len(entry)), plainEncoding)
	cmd = binary.BigEndian.AppendUint64(cmd, f.lastTag)
	return append(cmd, entry...), f.lastTag, ch
}

// forget is called when nobody waits for a number any more.
func (f *forwarder) forget(tag uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.waiting, tag)
}

// notifyApplied tells those who wait that what they proposed was applied.
func (f *forwarder) notifyApplied(tags []uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, n := range tags {
		if ch := f.waiting[n]; ch != nil {
			delete(f.waiting, n)
			close(ch)
		}
	}
}

// untag is the other half of tag. What is too short to be tagged is an empty entry,
// which is malformed on every replica alike.
func untag(cmd []byte) (tag uint64, entry []byte) {
	if len(cmd) < tagLen {
		return 0, nil
	}
	return binary.BigEndian.Uint64(cmd), cmd[tagLen:]
}

// sendAsync queues a frame for a replica. The frame is lost if the queue is full or the replica is unreachable.
func (r *Replica) sendAsync(to uint64, kind peer.Kind, payload []byte) {
	r.sendQueueFor(to).enqueue(&queuedFrame{kind: kind, payload: payload, failed: make(chan struct{})}, r.workers.Go)
}

// sendQueueFor returns the queue for a replica, and creates it on first use.
func (r *Replica) sendQueueFor(replica uint64) *sendQueue {
	f := r.forwarder
	f.mu.Lock()
	defer f.mu.Unlock()
	o := f.queues[replica]
	if o == nil {
		o = &sendQueue{link: r.peers.Link(replica, r.registry)}
		f.queues[replica] = o
	}
	return o
}

// enqueue queues a parcel, unless too many wait. The goroutine that sends, which spawn
// starts, exists only while there is something to send.
func (q *sendQueue) enqueue(p *queuedFrame, spawn func(func())) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.frames) >= maxQueuedFrames {
		return false
	}
	q.frames = append(q.frames, p)
	if !q.draining {
		q.draining = true
		spawn(q.drain)
	}
	return true
}

// withdraw takes a parcel back and reports whether it was there still: then it is
// certain that nobody was sent it.
func (q *sendQueue) withdraw(p *queuedFrame) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.frames, p)
	if i < 0 {
		return false
	}
	q.frames = slices.Delete(q.frames, i, i+1)
	return true
}

// drain ends when the queue is empty. It needs no context: the Link's time to dial is
// short, and the Transport's end ends both a dial and a write.
func (q *sendQueue) drain() {
	for p := q.pop(); p != nil; p = q.pop() {
		if !q.link.Send(context.Background(), p.kind, p.payload) {
			close(p.failed)
		}
	}
}

func (q *sendQueue) pop() *queuedFrame {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.frames) == 0 {
		q.draining = false
		return nil
	}
	p := q.frames[0]
	q.frames = slices.Delete(q.frames, 0, 1)
	return p
}

// forward sends an entry to the leader and waits until it is applied here.
func (s *shard) forward(ctx context.Context, leader uint64, tagged []byte, applied <-chan struct{}) error {
	r := s.r
	if r.transport.isolated.Load() {
		return fmt.Errorf("%w: %w", raft.ErrDropped, errIsolated)
	}
	out := r.sendQueueFor(leader)
	p := s.proposalFrame(tagged)
	if !out.enqueue(p, r.workers.Go) {
		return fmt.Errorf("%w: %d proposals wait for replica %d, which leads", raft.ErrDropped, maxQueuedFrames, leader)
	}
	timeoutErr := func() error {
		if out.withdraw(p) {
			return raft.ErrDropped
		}
		return raft.ErrUnknown
	}
	return r.awaitApplied(ctx, applied, p.failed, timeoutErr)
}

// awaitApplied waits until a proposal is applied here or lost, or for as long as ctx and r.patience
// allow: then unsettled says what is known of it.
func (r *Replica) awaitApplied(ctx context.Context, applied, failed <-chan struct{}, timeoutErr func() error) error {
	timeout := time.NewTimer(r.requestTimeout(ctx))
	defer timeout.Stop()
	select {
	case <-applied:
		return nil
	case <-failed:
		return fmt.Errorf("%w: the leader cannot be reached", raft.ErrDropped)
	case <-timeout.C:
		return timeoutErr()
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", timeoutErr(), ctx.Err())
	case <-r.closing:
		return raft.ErrClosed
	}
}

// proposalFrame packs a proposal. That for the first group does not say so: when there was but
// one, there was nothing to say.
func (s *shard) proposalFrame(tagged []byte) *queuedFrame {
	p := &queuedFrame{kind: kindProposal, payload: tagged, failed: make(chan struct{})}
	if s.id != shardOf(0) {
		p.kind, p.payload = kindGroupProposal, append(binary.BigEndian.AppendUint64(nil, s.id), tagged...)
	}
	return p
}

// handleForwardedProposal takes what another replica forwarded. If this one leads no more, the
// engine forwards it once again, or drops it.
func (r *Replica) handleForwardedProposal(shard uint64, tagged []byte) {
	s := r.shard(shard)
	s.batcher.add(s.newEntry(append(append(make([]byte, 0, 1+len(tagged)), plainEncoding), tagged...)))
}
