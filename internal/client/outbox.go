package client

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

const (
	// maxUnacked is the number of unacknowledged bytes up to which Send writes a frame directly. This amount fits in a
	// socket buffer.
	maxUnacked = 16 << 10
	// maxBacklog is the number of queued bytes at which awaitCapacity blocks.
	maxBacklog = 256 << 10
)

var errLinkClosed = errors.New("quorumlock: link closed")

// An outbox wraps a link (a client's connection to a server) so that Send never blocks and may be called concurrently.
// Send writes a frame directly if the socket buffer is known to have space, which saves a goroutine switch. Otherwise
// it queues the frame for a writer goroutine.
//
// offset, ack and awaitCapacity accept a nil outbox, which stands for a link that does its own queueing.
type outbox struct {
	link.Stream
	writer sync.WaitGroup

	mu      sync.Mutex // guards the fields below; never held during a write
	queue   [][]byte
	backlog int            // bytes in queue
	drained proc.Broadcast // notified when queue is emptied
	sent    uint64         // total bytes passed to Send
	acked   uint64         // bytes that the peer is known to have read
	writing bool           // a goroutine is writing to the connection
	closed  bool
}

func newOutbox(s link.Stream) *outbox { return &outbox{Stream: s} }

// outboxOf returns the outbox through which a link sends. It returns nil if the link does its own queueing, as an
// in-process pipe and a stream of a replica-to-replica connection do.
func outboxOf(stream link.Stream) *outbox {
	// A slotLink leads to the replica that serves one slot (a shard of the fast tier). It may be a stream inside
	// a shared connection.
	if l, ok := stream.(*slotLink); ok {
		if l.sharedConn != nil {
			return l.sharedConn.out
		}
		stream = l.Stream
	}
	o, _ := stream.(*outbox)
	return o
}

// Send implements link.Stream. A write that fails closes the connection.
func (o *outbox) Send(frame []byte) (err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return errLinkClosed
	}
	o.sent += uint64(len(frame))
	if o.writing || o.sent-o.acked > maxUnacked {
		o.queue, o.backlog = append(o.queue, slices.Clone(frame)), o.backlog+len(frame)
	} else {
		o.writing = true
		err = o.writeLocked(frame)
		o.writing = false
	}
	if !o.writing && len(o.queue) > 0 {
		o.writing = true
		o.writer.Go(o.drain)
	}
	return err
}

// drain writes queued frames until the queue is empty. It runs in the writer goroutine.
func (o *outbox) drain() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.queue) > 0 {
		_ = o.writeLocked(o.takeLocked()...) // a failure closes the connection, which the reader notices
	}
	o.writing = false
}

// writeLocked writes frames to the connection. The caller must hold o.mu, which is released during the write.
func (o *outbox) writeLocked(frames ...[]byte) (err error) {
	o.mu.Unlock()
	for i := 0; i < len(frames) && err == nil; i++ {
		err = o.Stream.Send(frames[i])
	}
	if err != nil {
		o.abort()
	}
	o.mu.Lock()
	return err
}

// takeLocked empties the queue, wakes the waiters and returns the frames. The caller must hold o.mu.
func (o *outbox) takeLocked() (frames [][]byte) {
	frames, o.queue, o.backlog = o.queue, nil, 0
	o.drained.Notify()
	return frames
}

// awaitCapacity blocks while the queue is full, so that retries and queries whose callers gave up do not pile up behind
// a frozen peer. It returns false if ctx is done first.
func (o *outbox) awaitCapacity(ctx context.Context) bool {
	if o == nil {
		return true
	}
	o.mu.Lock()
	if o.backlog < maxBacklog {
		o.mu.Unlock()
		return true
	}
	drained := o.drained.Wait()
	o.mu.Unlock()
	select {
	case <-drained: // do not check again, so that a busy link cannot starve a waiter
		return true
	case <-ctx.Done():
		return false
	}
}

// offset returns the number of bytes sent so far. A response to any later frame proves that the peer has read them.
func (o *outbox) offset() uint64 {
	if o == nil {
		return 0
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.sent
}

// ack records that the peer has read up to an offset.
func (o *outbox) ack(offset uint64) {
	if o == nil {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.acked = max(o.acked, offset)
}

// Close implements link.Stream. It drops the queued frames and waits for the writer goroutine.
func (o *outbox) Close() {
	o.abort()
	o.writer.Wait()
}

func (o *outbox) abort() {
	o.mu.Lock()
	o.closed = true
	o.takeLocked()
	o.mu.Unlock()
	o.Stream.Close()
}
