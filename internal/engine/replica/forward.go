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

// plain is the engine's first byte of a command that is of version 0 and not compressed.
const plain = 0

// maxParcels bounds what waits for one replica: more than all groups together have under
// way.
const maxParcels = 1024

// A forwarder takes proposals from a replica that follows to the one that leads.
// The engine would do that too, but only behind whatever its one loop is about to
// write and sync: that is a sync more than the way needs. What gets lost is
// proposed again by whoever waits for it.
type forwarder struct {
	mu      sync.Mutex
	next    uint64
	waiting map[uint64]chan struct{}
	outlets map[uint64]*outlet // by replica
}

// An outlet is the way to one replica. Nobody dials or writes with a lock held that
// another replica's way needs, and no caller does: a frozen former leader would keep its
// callers from turning to the new one.
type outlet struct {
	link *peer.Link // used by drain

	mu       sync.Mutex
	queue    []*parcel // of none has the writing begun
	draining bool
}

// A parcel is a proposal on its way.
type parcel struct {
	kind    peer.Kind
	payload []byte
	lost    chan struct{} // closed when it could not be sent
}

func newForwarder() *forwarder {
	return &forwarder{
		next:    rand.Uint64(), // so that no former incarnation's numbers come again
		waiting: make(map[uint64]chan struct{}),
		outlets: make(map[uint64]*outlet),
	}
}

// tag returns the entry as the engine has it in the log, with a number before it, and what is
// closed once it was applied here.
func (f *forwarder) tag(entry []byte) (cmd []byte, number uint64, applied <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.next++
	ch := make(chan struct{})
	f.waiting[f.next] = ch
	cmd = append(make([]byte, 0, 1+tagLen+len(entry)), plain)
	cmd = binary.BigEndian.AppendUint64(cmd, f.next)
	return append(cmd, entry...), f.next, ch
}

// forget is called when nobody waits for a number any more.
func (f *forwarder) forget(number uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.waiting, number)
}

// seen tells those who wait that what they proposed was applied.
func (f *forwarder) seen(numbers []uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, n := range numbers {
		if ch := f.waiting[n]; ch != nil {
			delete(f.waiting, n)
			close(ch)
		}
	}
}

// untag is the other half of tag. What is too short to be tagged is an empty entry,
// which is malformed on every replica alike.
func untag(cmd []byte) (number uint64, entry []byte) {
	if len(cmd) < tagLen {
		return 0, nil
	}
	return binary.BigEndian.Uint64(cmd), cmd[tagLen:]
}

// sendAsync queues a frame for a replica. The frame is lost if the queue is full or the replica is unreachable.
func (r *Replica) sendAsync(to uint64, kind peer.Kind, payload []byte) {
	r.outletTo(to).put(&parcel{kind: kind, payload: payload, lost: make(chan struct{})}, r.following.Go)
}

// outletTo returns the queue for a replica, and creates it on first use.
func (r *Replica) outletTo(replica uint64) *outlet {
	f := r.forwarder
	f.mu.Lock()
	defer f.mu.Unlock()
	o := f.outlets[replica]
	if o == nil {
		o = &outlet{link: r.peers.Link(replica, r.where)}
		f.outlets[replica] = o
	}
	return o
}

// put queues a parcel, unless too many wait. The goroutine that sends, which spawn
// starts, exists only while there is something to send.
func (o *outlet) put(p *parcel, spawn func(func())) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.queue) >= maxParcels {
		return false
	}
	o.queue = append(o.queue, p)
	if !o.draining {
		o.draining = true
		spawn(o.drain)
	}
	return true
}

// withdraw takes a parcel back and reports whether it was there still: then it is
// certain that nobody was sent it.
func (o *outlet) withdraw(p *parcel) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	i := slices.Index(o.queue, p)
	if i < 0 {
		return false
	}
	o.queue = slices.Delete(o.queue, i, i+1)
	return true
}

// drain ends when the queue is empty. It needs no context: the Link's time to dial is
// short, and the Transport's end ends both a dial and a write.
func (o *outlet) drain() {
	for p := o.pop(); p != nil; p = o.pop() {
		if !o.link.Send(context.Background(), p.kind, p.payload) {
			close(p.lost)
		}
	}
}

func (o *outlet) pop() *parcel {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.queue) == 0 {
		o.draining = false
		return nil
	}
	p := o.queue[0]
	o.queue = slices.Delete(o.queue, 0, 1)
	return p
}

// forward sends an entry to the leader and waits until it is applied here.
func (s *shard) forward(ctx context.Context, leader uint64, tagged []byte, applied <-chan struct{}) error {
	r := s.r
	if r.carrier.isolated.Load() {
		return fmt.Errorf("%w: %w", raft.ErrDropped, errIsolated)
	}
	out := r.outletTo(leader)
	p := s.parcel(tagged)
	if !out.put(p, r.following.Go) {
		return fmt.Errorf("%w: %d proposals wait for replica %d, which leads", raft.ErrDropped, maxParcels, leader)
	}
	unsettled := func() error {
		if out.withdraw(p) {
			return raft.ErrDropped
		}
		return raft.ErrUnknown
	}
	return r.await(ctx, applied, p.lost, unsettled)
}

// await waits until a proposal is applied here or lost, or for as long as ctx and r.patience
// allow: then unsettled says what is known of it.
func (r *Replica) await(ctx context.Context, applied, lost <-chan struct{}, unsettled func() error) error {
	patience := time.NewTimer(r.patience(ctx))
	defer patience.Stop()
	select {
	case <-applied:
		return nil
	case <-lost:
		return fmt.Errorf("%w: the leader cannot be reached", raft.ErrDropped)
	case <-patience.C:
		return unsettled()
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", unsettled(), ctx.Err())
	case <-r.closing:
		return raft.ErrClosed
	}
}

// parcel packs a proposal. That for the first group does not say so: when there was but
// one, there was nothing to say.
func (s *shard) parcel(tagged []byte) *parcel {
	p := &parcel{kind: kindProposal, payload: tagged, lost: make(chan struct{})}
	if s.id != shardOf(0) {
		p.kind, p.payload = kindGroupProposal, append(binary.BigEndian.AppendUint64(nil, s.id), tagged...)
	}
	return p
}

// proposed takes what another replica forwarded. If this one leads no more, the
// engine forwards it once again, or drops it.
func (r *Replica) proposed(shard uint64, tagged []byte) {
	s := r.shard(shard)
	s.gatherer.add(s.entry(append(append(make([]byte, 0, 1+len(tagged)), plain), tagged...)))
}
