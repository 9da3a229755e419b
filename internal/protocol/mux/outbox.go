package mux

import (
	"runtime"
	"sync"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

const (
	// maxUnanswered is how many bytes may have been queued since the other end was heard, for a caller to write them itself.
	// So much fits into a socket's buffer, and a caller never waits for a frozen peer.
	maxUnanswered = 16 << 10
	// maxSpare is the largest buffer that is kept between writes.
	maxSpare = 16 << 10
	// crowdMemory is for how many frames a link counts as crowded.
	crowdMemory = 16
)

// An outbox has the frames that a Conn is to write. Its mutex guards it.
type outbox struct {
	frames     [][]byte
	spare      []byte
	unanswered int       // bytes queued since the other end was heard
	crowd      int       // frames until the link is crowded no more
	writing    bool      // somebody writes until frames is empty
	window     window    // of the dialling end
	corked     bool      // Deliver runs, and flushes afterwards
	room       sync.Cond // signals that a frame was written, or a stream has ended
}

func (c *Conn) queueLocked(r record) {
	if c.closed {
		return
	}
	last := len(c.frames) - 1
	if last < 0 || len(c.frames[last]) >= maxFrame {
		c.frames, c.spare = append(c.frames, append(c.spare[:0], protocol.FrameStreams)), nil
		last++
	}
	c.frames[last] = appendRecord(c.frames[last], r)
	c.unanswered += len(r.payload) + 4
	if c.dials() && c.window.count(r) {
		c.queueLocked(ping)
	}
}

// congestedLocked reports whether a full frame waits behind the write that is under way.
func (c *Conn) congestedLocked() bool { return c.writing && len(c.frames) > 1 }

// crowdedLocked counts a frame, and reports whether recent ones were sent while others had no answer yet.
func (c *Conn) crowdedLocked() bool {
	if c.crowd = max(c.crowd-1, 0); c.unanswered > 0 && c.cfg.MayYield != nil && c.cfg.MayYield() {
		c.crowd = crowdMemory
	}
	return c.crowd > 0
}

// flushLocked writes what is queued. The caller makes the first write itself if that cannot block, which saves a hand-over.
func (c *Conn) flushLocked() {
	switch {
	case c.writing || len(c.frames) == 0:
		return
	case c.unanswered > maxUnanswered, c.dials() && c.window.unacked() > maxUnanswered:
	case c.corked:
		return
	case c.cfg.Contended != nil && c.cfg.Contended():
	default:
		c.writing = true
		c.writeLocked()
		c.writing = false
	}
	c.flushAsideLocked()
}

// flushAsideLocked has another goroutine write what is queued.
func (c *Conn) flushAsideLocked() {
	if c.writing || len(c.frames) == 0 {
		return
	}
	c.writing = true
	c.goLocked(c.drain)
}

func (c *Conn) drain() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.crowd > 0 { // callers that are runnable add their frames first
		c.mu.Unlock()
		runtime.Gosched()
		c.mu.Lock()
	}
	for len(c.frames) > 0 {
		c.writeLocked()
	}
	c.writing = false
}

// writeLocked writes the first frame, without the mutex.
func (c *Conn) writeLocked() {
	frame := c.frames[0]
	rest := copy(c.frames, c.frames[1:])
	c.frames[rest], c.frames = nil, c.frames[:rest]
	c.room.Broadcast()
	c.mu.Unlock()
	if c.cfg.Send(frame) != nil {
		c.Close()
	}
	c.mu.Lock()
	if cap(frame) <= maxSpare {
		c.spare = frame
	}
}
