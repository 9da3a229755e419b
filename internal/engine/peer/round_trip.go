package peer

import (
	"encoding/binary"
	"time"
)

// On a long path messages arrive as often as on a short one, so silence says nothing about latency. Keepalives measure it as
// TCP's timestamps do: each has the time at which it was sent, and echoes that of the last one received.

// stampsLen is the length of a keepalive's payload: the sender's time, and the echo or 0.
const stampsLen = 16

// stamps returns the payload of the next keepalive. The caller has the token of c.writing.
func (c *Conn) stamps() []byte {
	w, now := &c.watchdog, time.Since(c.t.start)
	w.mu.Lock()
	defer w.mu.Unlock()
	var echo time.Duration
	if w.stamp != 0 {
		echo = w.stamp + now - w.stampedAt // the wait for this tick is no part of the round trip
	}
	binary.BigEndian.PutUint64(w.payload[:], uint64(now))
	binary.BigEndian.PutUint64(w.payload[8:], uint64(echo))
	return w.payload[:]
}

// receiveStamps takes the payload of a keepalive, which may be empty.
func (c *Conn) receiveStamps(payload []byte) {
	if len(payload) < stampsLen {
		return
	}
	w, now := &c.watchdog, time.Since(c.t.start)
	w.mu.Lock()
	w.stamp, w.stampedAt = time.Duration(binary.BigEndian.Uint64(payload)), now
	w.mu.Unlock()
	if echo := time.Duration(binary.BigEndian.Uint64(payload[8:])); echo > 0 && !c.bulk.Load() {
		c.t.noteRoundTrip(c, max(now-echo, 0))
	}
}

// A latency has the last round trips to one replica. A request and its answer travel on connections that different ends have
// dialled, and a proxy may delay only one of them.
type latency struct {
	outbound, inbound roundTrip
	longSince         time.Time // since when the mean has been half an election timeout or more; zero if it is less
}

type roundTrip struct {
	took time.Duration
	at   time.Time
	on   *Conn
}

// update keeps the longest round trip of all connections in one direction. Each has its own queue, so an idle one says nothing
// about the one that carries the messages.
func (r *roundTrip) update(next roundTrip, recent time.Time) {
	if r.on == next.on || next.took >= r.took || !r.at.After(recent) || r.closed() {
		*r = next
	}
}

func (r *roundTrip) closed() bool { return r.on != nil && r.on.isClosed() }

// mean returns the mean of the round trips that were measured after a time, and the time of the later one.
func (l *latency) mean(after time.Time) roundTrip {
	older, newer := l.outbound, l.inbound
	if older.at.After(newer.at) {
		older, newer = newer, older
	}
	switch {
	case older.at.After(after):
		return roundTrip{took: older.took/2 + newer.took/2, at: newer.at}
	case newer.at.After(after):
		return newer
	}
	return roundTrip{}
}

func (t *Transport) noteRoundTrip(c *Conn, took time.Duration) {
	now := time.Now()
	recent := now.Add(-t.base(minSilence))
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.latencies[c.replica]
	if l.mean(recent).at.IsZero() { // a silence ends the series
		l.longSince = time.Time{}
	}
	if c.welcomed {
		l.outbound.update(roundTrip{took, now, c}, recent)
	} else {
		l.inbound.update(roundTrip{took, now, c}, recent)
	}
	if l.mean(recent).took < t.cfg.Self.Election/2 {
		l.longSince = time.Time{}
	} else if l.longSince.IsZero() {
		l.longSince = now
	}
	t.latencies[c.replica] = l
}

// LongRoundTrip returns the round trip to a replica if that is half an election timeout or more, and otherwise 0. It takes several
// keepalives in a row, since one that waited through a pause of either process looks the same.
func (t *Transport) LongRoundTrip(replica uint64) time.Duration {
	t.mu.Lock()
	l := t.latencies[replica]
	t.mu.Unlock()
	last := l.mean(time.Now().Add(-t.base(minSilence)))
	if l.longSince.IsZero() || last.at.Sub(l.longSince) < t.base(minSilence) {
		return 0
	}
	return last.took
}

// RoundTrip returns for how long a request to a replica may be in flight, or 0 if that is unknown. Only open connections count,
// since nothing is in flight on the others. For one keepalive interval it may include a short pause of either process.
func (t *Transport) RoundTrip(replica uint64) time.Duration {
	t.mu.Lock()
	l := t.latencies[replica]
	t.mu.Unlock()
	if l.outbound.closed() {
		return 0
	}
	if l.inbound.closed() {
		l.inbound = roundTrip{}
	}
	return l.mean(time.Now().Add(-t.base(minSilence))).took
}

// LongestRoundTrip returns the longest of the recent round trips to all replicas, or 0.
func (t *Transport) LongestRoundTrip() (longest time.Duration) {
	recent := time.Now().Add(-t.base(minSilence))
	t.mu.Lock()
	defer t.mu.Unlock()
	for replica, l := range t.latencies {
		last := l.mean(recent)
		if last.at.IsZero() { // ids are not reused, so the entries would pile up
			delete(t.latencies, replica)
		}
		longest = max(longest, last.took)
	}
	return longest
}
