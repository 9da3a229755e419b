package mux

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
)

// A deferral holds back the queued records until one of them is due, so that they share a write. It never reorders them.
// Conn.mu guards it.
type deferral struct {
	due          bool        // a queued record must be written now
	dueAt        time.Time   // when dueTimer fires; zero if it is stopped
	dueTimer     *time.Timer // calls Flush
	owedReplies  int         // number of streams with owesReply
	holdsReplies bool        // replies are queued that wait for those
}

func (c *Conn) hasDueLocked() bool {
	return len(c.frames) > 1 || len(c.frames) == 1 && (c.due || c.holdsReplies && c.owedReplies == 0)
}

// enqueueWithinLocked queues r for the next write, which begins after delay at the latest.
func (c *Conn) enqueueWithinLocked(r record, delay time.Duration) {
	c.appendLocked(r)
	switch at := time.Now().Add(delay); {
	case c.closed:
	case delay == 0:
		c.due = true
	case c.dueTimer == nil:
		c.dueAt, c.dueTimer = at, time.AfterFunc(delay, c.Flush)
	case c.dueAt.IsZero() || at.Before(c.dueAt):
		c.dueAt = at
		c.dueTimer.Reset(delay)
	}
}

// resetDeferralLocked is called when the queue has been emptied.
func (c *Conn) resetDeferralLocked() {
	if c.due, c.holdsReplies = false, false; !c.dueAt.IsZero() {
		c.dueAt = time.Time{}
		c.dueTimer.Stop()
	}
}

// Flush writes the records that are held back. It does not leave them to a goroutine that is still waiting for a processor.
// At the dialing end it does not block.
func (c *Conn) Flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.due = len(c.frames) > 0
	c.flushNowLocked()
}

// Flush flushes the stream's connection.
func (s *Stream) Flush() { s.conn.Flush() }

// TrySendWithin is like TrySend, but lets msg wait for the connection's next write, at most for delay.
func (s *Stream) TrySendWithin(msg []byte, delay time.Duration) bool {
	return s.trySendWithin(recordFinalFragment, msg, delay)
}

// TrySendDeferrable is like TrySendWithin, and also allows the accepting end to hold back msg and the reply to it.
func (s *Stream) TrySendDeferrable(msg []byte, delay time.Duration) bool {
	return s.trySendWithin(recordDeferrable, msg, delay)
}

func (s *Stream) trySendWithin(kind byte, msg []byte, delay time.Duration) bool {
	c := s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if !s.hasRoomLocked(msg) {
		return false
	}
	if c.enqueueWithinLocked(record{kind: kind, id: s.id, payload: msg}, delay); delay == 0 || len(c.frames) > 1 {
		c.flushAsyncLocked()
	}
	return true
}

// SendWithin is like l.Send, but on a Stream lets msg wait for the connection's next write, at most for delay.
func SendWithin(l link.Stream, msg []byte, delay time.Duration) error {
	if s, ok := l.(*Stream); ok && s.TrySendWithin(msg, delay) {
		return nil
	}
	return l.Send(msg)
}

// Deferrable reports whether the last message received was deferrable, and is still unanswered.
func (s *Stream) Deferrable() bool {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	return s.owesReply
}

func (s *Stream) setOwesReplyLocked(owes bool) {
	switch {
	case owes && !s.owesReply:
		s.conn.owedReplies++
	case !owes && s.owesReply:
		s.conn.owedReplies--
	}
	s.owesReply = owes
}

// deferReplyLocked holds msg back if it replies to a deferrable message and more such replies are expected, and reports
// whether it did.
func (s *Stream) deferReplyLocked(msg []byte) bool {
	c, owed := s.conn, s.owesReply
	s.setOwesReplyLocked(false)
	// While Deliver runs, the rest of its frame may have more deferrable messages.
	if !owed || c.owedReplies == 0 && !c.corked || len(c.frames) > 1 || !s.hasRoomLocked(msg) || !c.cfg.IsReply(msg) {
		return false
	}
	c.enqueueWithinLocked(record{kind: recordFinalFragment, id: s.id, payload: msg}, c.cfg.ReplyDelay)
	c.holdsReplies = true
	return true
}
