package mux

import (
	"runtime"
	"sync"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

const (
	// maxInlineWriteBytes is the most unacknowledged data at which a sender still writes inline, instead of starting a
	// goroutine. This much fits into a socket buffer, so a sender never blocks on a frozen peer.
	maxInlineWriteBytes = 16 << 10
	// maxSpareSize is the capacity of the largest buffer that is kept for reuse.
	maxSpareSize = 16 << 10
	// coalescedSends is how many sends are coalesced into shared writes after overlapping sends were detected.
	coalescedSends = 16
)

// An outbox is the write queue of a Conn. Conn.mu guards it, and must be held to call the methods named Locked.
type outbox struct {
	frames        [][]byte
	spare         []byte    // buffer to reuse for the next frame
	sentSinceRecv int       // bytes queued since the last frame from the peer
	coalesceLeft  int       // sends left until coalescing stops
	writing       bool      // a writer is active, and continues while frames are due
	drainPending  bool      // a goroutine was started to write, and has not begun
	sentBytes     window    // tells whether a write might block on unacknowledged bytes; used only at the dialing end
	corked        bool      // writes are held back until Conn.Deliver has handled a received frame
	writable      sync.Cond // signaled when a frame leaves the queue or a stream closes
}

// enqueueLocked queues r for the next flush.
func (c *Conn) enqueueLocked(r record) {
	c.appendLocked(r)
	c.due = true
}

// appendLocked appends r to the last queued frame, or to a new frame if the last one is full.
func (c *Conn) appendLocked(r record) {
	if c.closed {
		return
	}
	last := len(c.frames) - 1
	if last < 0 || len(c.frames[last]) >= maxFrameSize {
		c.frames, c.spare = append(c.frames, append(c.spare[:0], protocol.FrameStreams)), nil
		last++
	}
	c.frames[last] = appendRecord(c.frames[last], r)
	c.sentSinceRecv += r.approxSize()
	if c.isDialer() && c.sentBytes.add(r) { // enough bytes have been queued to ask for an acknowledgment
		c.appendLocked(ping)
	}
}

// congestedLocked reports whether a full frame is queued behind the write in progress.
func (c *Conn) congestedLocked() bool { return (c.writing || c.drainPending) && len(c.frames) > 1 }

// shouldCoalesceLocked is called once per send, and reports whether the data should wait to share a write. Coalescing
// starts when sends overlap: one is made before the peer has responded to earlier data. It works by yielding the
// processor (see drain), so it starts only if runtime.Gosched would return quickly.
func (c *Conn) shouldCoalesceLocked() bool {
	if c.coalesceLeft = max(c.coalesceLeft-1, 0); c.sentSinceRecv > 0 && c.cfg.GoschedIsCheap != nil && c.cfg.GoschedIsCheap() {
		c.coalesceLeft = coalescedSends
	}
	return c.coalesceLeft > 0
}

// flushLocked writes the queued frames, unless a goroutine is about to.
func (c *Conn) flushLocked() {
	if !c.drainPending {
		c.flushNowLocked()
	}
}

// flushNowLocked writes the queued frames. If the first write cannot block, it is made in the calling goroutine, which
// saves a context switch.
func (c *Conn) flushNowLocked() {
	switch {
	case c.writing || !c.hasDueLocked():
		return
	case c.sentSinceRecv > maxInlineWriteBytes, c.isDialer() && c.sentBytes.unacked() > maxInlineWriteBytes:
		// The socket buffer may be full, so leave the write to a goroutine.
	case c.corked:
		return
	case c.cfg.LinkBusy != nil && c.cfg.LinkBusy():
		// Code outside this Conn is writing to the underlying connection, so leave the write to a goroutine.
	default:
		c.writing = true
		c.writeLocked()
		c.writing = false
	}
	c.flushAsyncLocked()
}

// flushAsyncLocked starts a goroutine that writes the queued frames, unless a writer is already active.
func (c *Conn) flushAsyncLocked() {
	if c.writing || c.drainPending || !c.hasDueLocked() {
		return
	}
	c.drainPending = true
	c.goLocked(c.drain)
}

func (c *Conn) drain() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.coalesceLeft > 0 { // let runnable senders add their records first
		c.mu.Unlock()
		runtime.Gosched()
		c.mu.Lock()
	}
	if c.drainPending = false; c.writing { // that writer starts another goroutine for what it leaves
		return
	}
	c.writing = true
	for c.hasDueLocked() {
		c.writeLocked()
	}
	c.writing = false
}

// writeLocked writes the first queued frame. It releases c.mu during the write.
func (c *Conn) writeLocked() {
	frame := c.frames[0]
	rest := copy(c.frames, c.frames[1:])
	c.frames[rest], c.frames = nil, c.frames[:rest]
	if rest == 0 {
		c.resetDeferralLocked()
	}
	c.writable.Broadcast()
	c.mu.Unlock()
	if c.cfg.Send(frame) != nil {
		c.Close()
	}
	c.mu.Lock()
	if cap(frame) <= maxSpareSize {
		c.spare = frame
	}
}
