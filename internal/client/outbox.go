package client

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/link"
)

const (
	// maxUnacked is how many bytes the peer may not have read yet for a caller to write its frame itself. So much fits into a
	// socket's buffer.
	maxUnacked = 16 << 10
	// maxBacklog is how many bytes may be queued before awaitRoom waits.
	maxBacklog = 256 << 10
)

var errLinkClosed = errors.New("quorumlock: link closed")

// An outbox is a connection whose Send never blocks, and may be called concurrently. The caller writes a frame itself if the
// socket's buffer is known to have room, which saves a goroutine switch. Otherwise the frame is queued for a writer.
//
// All methods but those of link.Stream accept a nil outbox, which stands for a link that does its own queueing.
type outbox struct {
	link.Stream
	writer sync.WaitGroup

	mu      sync.Mutex // never held over a write
	queue   [][]byte
	backlog int           // bytes in queue
	room    chan struct{} // closed when queue is taken; nil while nobody waits
	sent    uint64        // bytes given to Send
	acked   uint64        // how many of them the peer is known to have read
	writing bool
	closed  bool
}

func newOutbox(s link.Stream) *outbox { return &outbox{Stream: s} }

// outboxOf returns the outbox that the frames of a link pass, or nil for a pipe or a stream between replicas.
func outboxOf(stream link.Stream) *outbox {
	if l, ok := stream.(*slotLink); ok {
		if l.over != nil {
			return l.over.out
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

func (o *outbox) drain() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for len(o.queue) > 0 {
		_ = o.writeLocked(o.takeLocked()...) // the reader learns of a failure
	}
	o.writing = false
}

// writeLocked releases the mutex while it writes.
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

func (o *outbox) takeLocked() (frames [][]byte) {
	frames, o.queue, o.backlog = o.queue, nil, 0
	if o.room != nil {
		close(o.room)
		o.room = nil
	}
	return frames
}

// awaitRoom keeps retries and abandoned reads from piling up behind a frozen peer. It reports false if ctx ends first.
func (o *outbox) awaitRoom(ctx context.Context) bool {
	if o == nil {
		return true
	}
	o.mu.Lock()
	if o.backlog < maxBacklog {
		o.mu.Unlock()
		return true
	}
	if o.room == nil {
		o.room = make(chan struct{})
	}
	room := o.room
	o.mu.Unlock()
	select {
	case <-room: // no second check, so a busy link starves nobody
		return true
	case <-ctx.Done():
		return false
	}
}

// offset returns how many bytes were sent so far. An answer to any later frame proves that the peer has read them.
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

// Close implements link.Stream. It drops what is queued, and waits for the writer.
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
