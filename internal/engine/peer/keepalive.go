package peer

import (
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// A proxy satisfies TCP's timeouts whether or not it passes anything on. So both ends of a connection send keepalives,
// which also keep a proxy from dropping it as idle, and each closes it when nothing arrives.

// A watchdog closes a silent connection. It counts its own ticks and not time, so a pause of this process is no silence.
type watchdog struct {
	reading  atomic.Bool // a Read is blocked. Otherwise this end is the slow one
	received atomic.Bool // bytes have arrived since the last tick

	mu      sync.Mutex
	timer   *time.Timer
	stopped bool
	silent  time.Duration // how long nothing has arrived
	attempt raft.Attempt  // has the limit of the present silence
	steady  time.Duration // how long every tick has found new bytes

	stamp, stampedAt time.Duration   // the time in the last keepalive received, and this end's time at its arrival
	payload          [stampsLen]byte // of the keepalive that is being written
}

// keepaliveInterval is a third of the shorter of the two ends' timeouts, which differ while ElectionTimeout is changed.
func (c *Conn) keepaliveInterval() time.Duration {
	return minSilence * BaseTimeout(min(c.t.cfg.Self.Election, c.election)) / 3
}

// watch starts to send keepalives and to expect them, or else leaves the connection to TCP.
func (c *Conn) watch() {
	if !c.keepalive {
		setUnackedTimeout(c.raw, c.t.base(legacyUnacked))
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

func (c *Conn) tick() {
	if c.checkSilence() {
		c.t.cfg.Logger.Debug("closing a silent connection", "replica", c.replica)
		c.Close()
		return
	}
	select {
	case c.writing <- struct{}{}:
		err := c.writeFrameLocked(kindKeepalive, c.stamps())
		if <-c.writing; err != nil {
			c.watchdog.stop() // the reader may have frames left, and closes the connection after them
		}
	default: // a message is being written, which does as well
	}
}

// checkSilence accounts for one tick and schedules the next.
func (c *Conn) checkSilence() (dead bool) {
	t, w := c.t, &c.watchdog
	interval, allowance := c.keepaliveInterval(), t.allowance()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopped {
		return false
	}
	if w.received.Swap(false) || !w.reading.Load() {
		if w.silent, w.steady = 0, w.steady+interval; w.steady >= t.base(maxSilence) {
			w.steady = 0
			t.silenceTimeout(c.replica).Shrink()
		}
	} else {
		if w.silent == 0 {
			w.attempt = t.silenceTimeout(c.replica).Begin(t.base(minSilence))
		}
		if w.silent, w.steady = w.silent+interval, 0; w.silent+interval/2 >= w.attempt.Limit+allowance {
			w.attempt.Expire()
			return true
		}
	}
	w.timer.Reset(interval)
	return false
}

// silenceTimeout returns the timeout that all connections with a replica share.
func (t *Transport) silenceTimeout(replica uint64) *raft.Timeout {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.silence[replica] == nil {
		t.silence[replica] = &raft.Timeout{MaxFactor: maxSilence / minSilence}
	}
	return t.silence[replica]
}

// reader returns the input of the connection. Any byte is a sign of life, so a long message on a slow path is no silence.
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
