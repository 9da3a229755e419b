package peer

import (
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// A proxy acknowledges TCP segments whether or not it forwards them, so TCP cannot detect a dead peer behind it.
// Instead, both ends of a connection send keepalives, and each end closes the connection when nothing arrives.
// Keepalives also stop a proxy from dropping the connection as idle.

// A watchdog closes a connection on which nothing arrives. It counts its own ticks instead of elapsed time, so a pause
// of this process is not mistaken for a silent peer.
type watchdog struct {
	reading  atomic.Bool // a Read is in progress; otherwise silence is not the peer's fault
	received atomic.Bool // bytes have arrived since the last tick

	mu      sync.Mutex
	timer   *time.Timer
	stopped bool
	silent  time.Duration // how long nothing has arrived
	attempt raft.Attempt  // the current use of the adaptive silence timeout; its Limit bounds silent
	steady  time.Duration // time since the last silent tick; at maxSilence, the timeout shrinks and this restarts

	// peerTimestamp is the send time of the last keepalive received, by the peer's clock. receivedAt is its arrival
	// time, by the local clock.
	peerTimestamp, receivedAt time.Duration

	payload [keepaliveLen]byte // buffer for the outgoing keepalive
}

// keepaliveInterval returns a third of the shorter of the two ends' silence timeouts. They differ while a change of
// ElectionTimeout is rolled out.
func (c *Conn) keepaliveInterval() time.Duration {
	return minSilence * BaseTimeout(min(c.t.cfg.Self.ElectionTimeout, c.electionTimeout)) / 3
}

// startWatchdog starts sending and expecting keepalives. If the peer does not support them, it sets a TCP timeout
// instead.
func (c *Conn) startWatchdog() {
	if !c.keepalive {
		setUnackedTimeout(c.raw, c.t.baseTimeouts(legacyUnackedTimeout))
		return
	}
	w := &c.watchdog
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.stopped {
		w.timer = time.AfterFunc(c.keepaliveInterval(), c.tick)
	}
}

func (w *watchdog) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopped = true; w.timer != nil {
		w.timer.Stop()
	}
}

// tick closes the connection if it has timed out, and otherwise sends a keepalive.
func (c *Conn) tick() {
	if c.checkSilence() {
		c.t.cfg.Logger.Debug("closing a silent connection", "replica", c.replica)
		c.Close()
		return
	}
	select {
	case c.writeSem <- struct{}{}:
		err := c.writeFrameLocked(kindKeepalive, c.keepalivePayload())
		if <-c.writeSem; err != nil {
			c.watchdog.stop() // the reader closes the connection after it has drained the remaining frames
		}
	default: // a message is being written, which serves as a keepalive
	}
}

// checkSilence accounts for one tick and reports whether the connection has timed out. If not, it schedules the next
// tick.
func (c *Conn) checkSilence() (dead bool) {
	t, w := c.t, &c.watchdog
	interval, slack := c.keepaliveInterval(), t.slack()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopped {
		return false
	}
	if w.received.Swap(false) || !w.reading.Load() {
		if w.silent, w.steady = 0, w.steady+interval; w.steady >= t.baseTimeouts(maxSilence) {
			w.steady = 0
			t.silenceTimeout(c.replica).Shrink()
		}
	} else {
		if w.silent == 0 {
			w.attempt = t.silenceTimeout(c.replica).Begin(t.baseTimeouts(minSilence))
		}
		if w.silent, w.steady = w.silent+interval, 0; w.silent+interval/2 >= w.attempt.Limit+slack {
			w.attempt.Expire()
			return true
		}
	}
	w.timer.Reset(interval)
	return false
}

// silenceTimeout returns the adaptive silence timeout that all connections with a replica share.
func (t *Transport) silenceTimeout(replica uint64) *raft.Timeout {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.silenceTimeouts[replica] == nil {
		t.silenceTimeouts[replica] = &raft.Timeout{MaxFactor: maxSilence / minSilence}
	}
	return t.silenceTimeouts[replica]
}

// reader returns a reader that reports progress to the watchdog. Every byte counts, so a long message on a slow network
// does not time out.
func (c *Conn) reader() io.Reader { return watchedReader{c} }

type watchedReader struct{ c *Conn }

func (r watchedReader) Read(b []byte) (int, error) {
	w := &r.c.watchdog
	w.reading.Store(true)
	n, err := r.c.conn.Read(b)
	w.received.Store(true)
	w.reading.Store(false)
	return n, err
}
