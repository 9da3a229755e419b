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

// proposalIDLen is the length of the ID that precedes each proposed entry in the log. The proposer recognizes its entry
// by this ID when the entry is applied.
const proposalIDLen = 8

// plainEncoding is dragonboat's header byte for an uncompressed command of encoding version 0.
const plainEncoding = 0

// encodingHeaderLen is the length of that header.
const encodingHeaderLen = 1

// maxQueuedFrames bounds the send queue for one replica. It exceeds the number of proposals that all groups together
// have in flight.
const maxQueuedFrames = 1024

// A forwarder sends a follower's proposals to the leader, and tracks proposals until they are applied locally.
// Dragonboat could forward them too, but only after its event loop has finished its next write and sync, which adds a
// sync to the latency. The caller retries a proposal that is lost.
type forwarder struct {
	mu      sync.Mutex
	lastID  uint64
	waiting map[uint64]chan struct{} // by proposal ID; closed when the proposal is applied
	queues  map[uint64]*sendQueue    // by replica
}

// A sendQueue sends frames to one replica in the background. Callers never dial or write themselves, and no lock shared
// between queues is held during I/O. Otherwise a frozen former leader would keep callers from turning to the new one.
type sendQueue struct {
	link *peer.Link // used only by drain

	mu       sync.Mutex
	frames   []*queuedFrame // frames whose write has not started
	draining bool
}

// A queuedFrame is a frame in a sendQueue, usually a proposal.
type queuedFrame struct {
	kind    peer.Kind
	payload []byte
	failed  chan struct{} // closed if the frame could not be sent
}

func newForwarder() *forwarder {
	return &forwarder{
		lastID:  rand.Uint64(), // avoids reusing the proposal IDs of an earlier run of this replica
		waiting: make(map[uint64]chan struct{}),
		queues:  make(map[uint64]*sendQueue),
	}
}

// register returns entry with dragonboat's header byte and a new proposal ID in front. It also returns that ID, and a
// channel that is closed when the entry has been applied locally.
func (f *forwarder) register(entry []byte) (cmd []byte, id uint64, applied <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastID++
	ch := make(chan struct{})
	f.waiting[f.lastID] = ch
	cmd = append(make([]byte, 0, encodingHeaderLen+proposalIDLen+len(entry)), plainEncoding)
	cmd = binary.BigEndian.AppendUint64(cmd, f.lastID)
	return append(cmd, entry...), f.lastID, ch
}

// forget stops waiting for a proposal.
func (f *forwarder) forget(id uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.waiting, id)
}

// notifyApplied wakes the proposers that wait for the given proposals.
func (f *forwarder) notifyApplied(ids []uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, id := range ids {
		if ch := f.waiting[id]; ch != nil {
			delete(f.waiting, id)
			close(ch)
		}
	}
}

// splitProposalID splits a command into its proposal ID and its entry. A command too short for an ID yields an empty
// entry, which every replica treats as malformed.
func splitProposalID(cmd []byte) (id uint64, entry []byte) {
	if len(cmd) < proposalIDLen {
		return 0, nil
	}
	return binary.BigEndian.Uint64(cmd), cmd[proposalIDLen:]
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
	q := f.queues[replica]
	if q == nil {
		q = &sendQueue{link: r.peers.Link(replica, r.registry)}
		f.queues[replica] = q
	}
	return q
}

// enqueue adds a frame to the queue, and reports false if the queue is full. It uses spawn to start the sending
// goroutine, which runs only while the queue is not empty.
func (q *sendQueue) enqueue(frame *queuedFrame, spawn func(func())) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.frames) >= maxQueuedFrames {
		return false
	}
	q.frames = append(q.frames, frame)
	if !q.draining {
		q.draining = true
		spawn(q.drain)
	}
	return true
}

// withdraw removes a frame from the queue. If it reports true, the frame has certainly not been sent.
func (q *sendQueue) withdraw(frame *queuedFrame) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.frames, frame)
	if i < 0 {
		return false
	}
	q.frames = slices.Delete(q.frames, i, i+1)
	return true
}

// drain sends frames until the queue is empty. It needs no context, because the link's dial timeout is short, and
// closing the transport interrupts both dials and writes.
func (q *sendQueue) drain() {
	for frame := q.pop(); frame != nil; frame = q.pop() {
		if !q.link.Send(context.Background(), frame.kind, frame.payload) {
			close(frame.failed)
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
	frame := q.frames[0]
	q.frames = slices.Delete(q.frames, 0, 1)
	return frame
}

// forward sends a proposal to the leader and waits until it is applied locally. proposal consists of the proposal ID
// and the entry, without dragonboat's header byte, which the leader adds again.
func (s *shard) forward(ctx context.Context, leader uint64, proposal []byte, applied <-chan struct{}) error {
	r := s.r
	if r.transport.raftDisabled.Load() {
		return fmt.Errorf("%w: %w", raft.ErrDropped, errRaftDisabled)
	}
	queue := r.sendQueueFor(leader)
	frame := s.proposalFrame(proposal)
	if !queue.enqueue(frame, r.workers.Go) {
		return fmt.Errorf("%w: %d proposals are already queued for the leader, replica %d", raft.ErrDropped, maxQueuedFrames, leader)
	}
	timeoutErr := func() error {
		if queue.withdraw(frame) {
			return raft.ErrDropped
		}
		return raft.ErrOutcomeUnknown
	}
	return r.awaitApplied(ctx, applied, frame.failed, timeoutErr)
}

// awaitApplied waits until a proposal is applied locally or could not be sent. If ctx or r.requestTimeout expires
// first, timeoutErr supplies the error, which says whether the proposal may still be applied.
func (r *Replica) awaitApplied(ctx context.Context, applied, sendFailed <-chan struct{}, timeoutErr func() error) error {
	timeout := time.NewTimer(r.requestTimeout(ctx))
	defer timeout.Stop()
	select {
	case <-applied:
		return nil
	case <-sendFailed:
		return fmt.Errorf("%w: the leader cannot be reached", raft.ErrDropped)
	case <-timeout.C:
		return timeoutErr()
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", timeoutErr(), ctx.Err())
	case <-r.closing:
		return raft.ErrClosed
	}
}

// proposalFrame builds the frame for a forwarded proposal. Frames for the first Raft group omit the shard ID
// (dragonboat's ID of a group), because their format predates multiple groups.
func (s *shard) proposalFrame(proposal []byte) *queuedFrame {
	frame := &queuedFrame{kind: kindFirstGroupProposal, payload: proposal, failed: make(chan struct{})}
	if s.id != firstShardID {
		frame.kind, frame.payload = kindOtherGroupProposal, append(binary.BigEndian.AppendUint64(nil, s.id), proposal...)
	}
	return frame
}

// handleForwardedProposal proposes an entry that a follower forwarded. If this replica is no longer the leader,
// dragonboat forwards the entry again or drops it.
func (r *Replica) handleForwardedProposal(from, shard uint64, proposal []byte) {
	s := r.shard(shard)
	s.batcher.add(from, s.newEntry(append(append(make([]byte, 0, encodingHeaderLen+len(proposal)), plainEncoding), proposal...)))
}
