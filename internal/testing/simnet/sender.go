package simnet

import (
	"bytes"
	"slices"
	"syscall"
	"time"
)

const (
	// A connection has a limited link to itself for one segment at a time, and then queues again: so they share it fairly.
	segmentsPerSecond = 500
	minSegment        = 1460
)

// A sender moves the bytes of one end to the other. All its methods need the network's mutex.
type sender struct {
	unsent   bytes.Buffer
	flight   []segment
	inFlight int       // bytes
	nextTurn time.Time // at a limited link
	finished bool      // nothing more may be written
	ended    bool      // a FIN or an RST has been sent
	wasReset bool

	silentSince  time.Time // when the peer stopped answering
	unackedSince time.Time

	timer *time.Timer
	wakes time.Time
}

type segment struct {
	data     []byte
	fin, rst bool
	due      time.Time
}

// enqueue takes as much of b as the buffers have room for.
func (c *conn) enqueue(b []byte) int {
	c.touch()
	if c.forgotten || c.path.swallowed {
		return len(b)
	}
	room := socketBuffer - c.unsent.Len()
	if c.path.proxy != nil {
		room += c.path.proxy.Buffer
	}
	n, _ := c.unsent.Write(b[:min(len(b), room)])
	c.pump()
	return n
}

// touch notes activity. It comes too late if the proxy has dropped the connection as idle.
func (c *conn) touch() {
	p, now := c.path, time.Now()
	if p.proxy != nil && p.proxy.IdleTimeout > 0 && now.Sub(p.active) > p.proxy.IdleTimeout {
		p.swallowed = true
	}
	p.active = now
}

func (c *conn) finish() {
	c.touch()
	c.finished = true
	c.pump()
}

// discard drops all that the end has not delivered, and lets it send nothing more.
func (c *conn) discard() {
	c.unsent, c.flight, c.inFlight, c.ended = bytes.Buffer{}, nil, 0, true
	c.changed.Broadcast()
}

func (c *conn) forget() {
	c.forgotten, c.wasReset = true, false
	c.discard()
}

func (c *conn) fail(why syscall.Errno) {
	c.failure = why
	c.discard()
}

// reset sends an RST after what is in flight.
func (c *conn) reset() {
	if !c.wasReset {
		c.unsent, c.ended, c.wasReset = bytes.Buffer{}, true, true
		c.flight = append(c.flight, segment{rst: true, due: time.Now().Add(c.latency())})
		c.wakeAt(c.flight[0].due)
	}
}

func (c *conn) latency() time.Duration { return max(c.host.roundTrip, c.peer.host.roundTrip) / 2 }

// pump does all that is due, and sets the timer for what is next.
func (c *conn) pump() {
	now := time.Now()
	switch {
	case c.path.swallowed:
		c.discard()
	case c.unanswered():
		c.timeOut(now)
	case !c.host.frozen && !c.peer.host.frozen:
		c.silentSince, c.unackedSince = time.Time{}, time.Time{}
		for c.transmit(now) || c.deliver(now) {
		}
		if len(c.flight) > 0 {
			c.wakeAt(c.flight[0].due)
		}
	}
	if c.gone() && c.peer.gone() {
		for _, end := range []*conn{c, c.peer} {
			end.discard()
			end.host.conns = slices.DeleteFunc(end.host.conns, func(x *conn) bool { return x == end })
		}
	}
}

// unanswered reports whether the end's segments reach no running host.
func (c *conn) unanswered() bool {
	n := c.host.net
	owner := n.owners[c.peer.local.Addr()]
	return owner == nil || owner.down || n.isCut(c.host, owner)
}

// timeOut applies TCP's timeouts to an end that gets no answers.
func (c *conn) timeOut(now time.Time) {
	if c.path.proxy != nil || c.forgotten || c.failure != 0 {
		return
	}
	since, limit := &c.silentSince, c.host.net.cfg.KeepAlive
	if c.unsent.Len() > 0 || len(c.flight) > 0 {
		since, limit = &c.unackedSince, c.host.net.cfg.UserTimeout
	}
	if since.IsZero() {
		*since = now
	}
	switch {
	case limit == 0:
	case now.Sub(*since) >= limit:
		c.fail(syscall.ETIMEDOUT)
	default:
		c.wakeAt(since.Add(limit))
	}
}

// transmit puts the next segment in flight, and reports whether it could.
func (c *conn) transmit(now time.Time) bool {
	if c.ended {
		return false
	}
	n := min(c.unsent.Len(), socketBuffer-c.inFlight-c.peer.unread.Len())
	fin := c.finished && c.unsent.Len() == 0
	if n <= 0 && !fin {
		return false
	}
	if now.Before(c.nextTurn) {
		c.wakeAt(c.nextTurn)
		return false
	}
	from, to := c.host, c.peer.host
	for _, bandwidth := range []int{from.bandwidth, to.bandwidth} {
		if bandwidth > 0 {
			n = min(n, max(bandwidth/segmentsPerSecond, minSegment))
		}
	}
	c.nextTurn = later(reserve(&from.uplink, from.bandwidth, n, now), reserve(&to.downlink, to.bandwidth, n, now))
	c.flight = append(c.flight, segment{data: slices.Clone(c.unsent.Next(n)), fin: fin, due: c.nextTurn.Add(c.latency())})
	c.inFlight, c.ended = c.inFlight+n, fin
	c.changed.Broadcast()
	return true
}

// reserve queues n bytes at a link, and returns when they have passed it.
func reserve(busy *time.Time, bandwidth, n int, now time.Time) time.Time {
	if bandwidth == 0 {
		return now
	}
	*busy = later(*busy, now).Add(time.Duration(n) * time.Second / time.Duration(bandwidth))
	return *busy
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// deliver hands the oldest segment to the peer, and reports whether one was due.
func (c *conn) deliver(now time.Time) bool {
	if len(c.flight) == 0 || now.Before(c.flight[0].due) {
		return false
	}
	s, to := c.flight[0], c.peer
	c.flight[0] = segment{}
	c.flight, c.inFlight, c.path.active = c.flight[1:], c.inFlight-len(s.data), now
	to.host.received += len(s.data)
	switch {
	case to.gone():
		if len(s.data) > 0 {
			to.reset()
		}
	case s.rst:
		to.fail(syscall.ECONNRESET)
	default:
		to.unread.Write(s.data)
		to.eof = s.fin
		to.changed.Broadcast()
	}
	return true
}

// wakeAt has pump called at t, or before.
func (c *conn) wakeAt(t time.Time) {
	if !c.wakes.IsZero() && !c.wakes.After(t) {
		return
	}
	c.wakes = t
	if c.timer != nil {
		c.timer.Reset(time.Until(t))
		return
	}
	c.timer = time.AfterFunc(time.Until(t), func() {
		c.host.net.mu.Lock()
		defer c.host.net.mu.Unlock()
		c.wakes = time.Time{}
		c.pump()
	})
}
