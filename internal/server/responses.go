package server

import (
	"context"
	"fmt"
	"math"

	"golang.org/x/sync/semaphore"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// maxResponseBacklog is the number of queued bytes at which further responses wait. Together they could otherwise overflow
// the outbox.
const maxResponseBacklog = 256 << 10

// A readState bounds the reads of one link, and their responses.
type readState struct {
	pending   *semaphore.Weighted                          // see maxQueries
	large     *semaphore.Weighted                          // see maxLargeQueries
	lists     *semaphore.Weighted                          // held while a list is read, which may wait for a quorum
	enqueuing [protocol.ResponseQueues]*semaphore.Weighted // held while a response waits for space
	flow      *responseFlow                                // nil for a client in this process; srv.Mu guards it
}

func newReadState(cc *clientConn) *readState {
	r := &readState{pending: semaphore.NewWeighted(maxQueries), large: semaphore.NewWeighted(maxLargeQueries), lists: semaphore.NewWeighted(1)}
	if cc.caller.Instance || cc.caller.Replica { // its program may run any number of reads
		unlimited := semaphore.NewWeighted(math.MaxInt64)
		r.pending, r.large, r.lists = unlimited, unlimited, unlimited
	}
	for i := range r.enqueuing {
		r.enqueuing[i] = semaphore.NewWeighted(1)
	}
	isLocal := link.IsPipe(cc.stream) && (cc.caller.Replica || cc.caller.Instance) // any other pipe leads to a relay
	if !isLocal {
		r.flow = newResponseFlow(cc.srv.ElectionTimeout / 20)
		if _, isSlot := cc.srv.backend.(*Slot); isSlot {
			r.flow.maxBaseline = cc.srv.ElectionTimeout / 5
		}
	}
	return r
}

// sendResponse queues the response that build returns, once there is space and all earlier callers have queued theirs. It
// returns false if ctx ends while it waits.
func (cc *clientConn) sendResponse(ctx context.Context, queue int, build func() protocol.Response) bool {
	r := cc.reads
	if !r.enqueuing[queue].TryAcquire(1) && r.enqueuing[queue].Acquire(ctx, 1) != nil {
		return false
	}
	defer r.enqueuing[queue].Release(1)
	for taken := cc.backlogTaken(queue); taken != nil; taken = cc.backlogTaken(queue) {
		select {
		case <-taken:
		case <-ctx.Done():
			return false
		}
	}
	cc.enqueueResponse(queue, build())
	return true
}

// enqueueResponse queues a response without waiting for space.
func (cc *clientConn) enqueueResponse(queue int, resp protocol.Response) {
	frame, flow := protocol.JSONFrame(protocol.FrameResponse, resp), cc.reads.flow
	cc.srv.Mu.Lock()
	defer cc.srv.Mu.Unlock()
	// Only failures find so long a queue. The outbox bounds them if the client acknowledges nothing.
	if flow == nil || len(flow.queues[queue]) > 2*maxResponseBacklog && resp.ServerFailed {
		cc.enqueueLocked(outboxItem{frame: frame})
		return
	}
	flow.push(queue, frame[1:])
	cc.sendChunksLocked()
}

// backlogTaken returns nil if a queue has space for a response, and otherwise a channel that is closed when it may have.
func (cc *clientConn) backlogTaken(queue int) <-chan struct{} {
	cc.srv.Mu.Lock()
	defer cc.srv.Mu.Unlock()
	if flow := cc.reads.flow; cc.outboxBytes < maxResponseBacklog && (flow == nil || len(flow.queues[queue]) < maxResponseBacklog) {
		return nil
	}
	return cc.outboxTaken.Wait()
}

// sendChunksLocked moves responses to the outbox as far as the window allows.
func (cc *clientConn) sendChunksLocked() {
	for {
		chunk, ok := cc.reads.flow.next(cc.srv.Uptime())
		if !ok {
			return
		}
		cc.enqueueLocked(outboxItem{frame: chunk.Frame()})
	}
}

// handleChunkAck handles a protocol.ChunkAck.
func (cc *clientConn) handleChunkAck() error {
	cc.srv.Mu.Lock()
	defer cc.srv.Mu.Unlock()
	if !cc.reads.flow.ack(cc.srv.Uptime()) {
		return fmt.Errorf("%w: more chunks acknowledged than sent", protocol.ErrMalformed)
	}
	cc.sendChunksLocked()
	return nil
}
