package link

import (
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
)

// maxUnread limits the bytes that a client has sent and the server has not read. They pile up while the server has not
// started to read.
const maxUnread = 32 << 20

var (
	errClosed     = errors.New("link: closed")
	errBufferFull = errors.New("link: too much unread data")
)

// Pipe returns the two ends of an in-memory Stream.
func Pipe() (client, server Stream) {
	// The queue to the client is unbounded, because the server may send all of the client's locks in one frame.
	up, down := newQueue(maxUnread), newQueue(math.MaxInt)
	return &pipeEnd{in: down, out: up}, &pipeEnd{in: up, out: down}
}

// A pipeEnd is one end of a Pipe.
type pipeEnd struct{ in, out *queue }

// SetInlineHandler makes a pipe pass the frames that arrive at s to handler, in the sender's goroutine. It takes effect
// once all earlier frames have been received. A frame that handler declines is queued for Receive as usual. peer is any
// object that the other end may call directly; see InProcessPeer. SetInlineHandler does nothing if s is not a pipe.
func SetInlineHandler(s Stream, handler func(frame []byte) (handled bool), peer any) {
	if e, ok := asPipeEnd(s); ok {
		e.in.mu.Lock()
		defer e.in.mu.Unlock()
		e.in.handler, e.in.peer = handler, peer
		e.in.signal()
	}
}

// InProcessPeer returns the object that the other end of a pipe registered with SetInlineHandler, so that the sender
// can call it directly instead of encoding frames. It returns nil if s is not a pipe, before the handler takes effect,
// and after the pipe is closed.
func InProcessPeer(s Stream) any {
	if e, ok := asPipeEnd(s); ok {
		if peer := e.out.activePeer.Load(); peer != nil {
			return *peer
		}
	}
	return nil
}

// IsPipe reports whether s is an end of a Pipe, and so supports SetInlineHandler.
func IsPipe(s Stream) bool {
	_, ok := asPipeEnd(s)
	return ok
}

func (e *pipeEnd) Send(frame []byte) error { return e.out.put(frame) }

func (e *pipeEnd) Receive() ([]byte, error) {
	frame, ok := e.in.take()
	if !ok {
		return nil, errClosed
	}
	return frame, nil
}

// Close lets the other end receive the frames that were already sent, such as the rejection of its handshake.
func (e *pipeEnd) Close() {
	e.out.close()
	e.in.close()
	e.in.discard()
}

// A queue buffers the frames of one direction of a pipe.
type queue struct {
	mu         sync.Mutex
	wake       chan struct{} // signals take that the state may have changed
	frames     [][]byte
	free       int // remaining capacity in bytes
	closed     bool
	handler    func(frame []byte) bool // inline handler, or nil
	inline     bool                    // handler is in effect: all earlier frames were received
	peer       any                     // the object that InProcessPeer returns
	activePeer atomic.Pointer[any]     // peer, while inline is set; read without mu
}

func newQueue(capacity int) *queue { return &queue{wake: make(chan struct{}, 1), free: capacity} }

func (q *queue) put(frame []byte) error {
	q.mu.Lock()
	if q.inline && !q.closed {
		q.mu.Unlock()
		if q.handler(frame) {
			return nil
		}
		q.mu.Lock()
	}
	defer q.mu.Unlock()
	if q.closed {
		return errClosed
	}
	if len(frame) > q.free {
		return errBufferFull
	}
	q.frames, q.free = append(q.frames, slices.Clone(frame)), q.free-len(frame)
	q.signal()
	return nil
}

func (q *queue) take() ([]byte, bool) {
	for {
		q.mu.Lock()
		if len(q.frames) > 0 {
			frame := q.frames[0]
			q.frames, q.free = q.frames[1:], q.free+len(frame)
			q.mu.Unlock()
			return frame, true
		}
		if q.closed {
			q.mu.Unlock()
			return nil, false
		}
		if q.handler != nil && !q.inline {
			q.inline = true
			q.activePeer.Store(&q.peer)
		}
		q.mu.Unlock()
		<-q.wake
	}
}

func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.activePeer.Store(nil)
	q.signal()
}

func (q *queue) discard() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.frames = nil
}

// signal wakes the goroutine that is blocked in take. There is at most one.
func (q *queue) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// A Writer adapts a Stream to io.Writer. It sends each non-empty write as one frame.
type Writer struct{ Stream }

func (w Writer) Write(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	return len(b), w.Send(b)
}
