package peer

import (
	"encoding/binary"
	"time"
)

// Messages arrive as often on a high-latency path as on a fast one, so gaps between them do not reveal latency.
// Keepalives measure it as TCP timestamps do: each carries its send time and echoes the timestamp of the last keepalive
// received.

// sampleWindowFactor is how long a round-trip sample stays valid, as a multiple of BaseTimeout. It equals the initial
// idle timeout of a connection, which spans several keepalives.
const sampleWindowFactor = initialIdleFactor

// keepaliveLen is the length of a keepalive's payload: the sender's timestamp, and the echoed timestamp or 0.
const keepaliveLen = 16

// keepalivePayload returns the payload of the next keepalive. The caller must hold c.writeSem.
func (c *Conn) keepalivePayload() []byte {
	w, now := &c.watchdog, time.Since(c.t.timeOrigin)
	w.mu.Lock()
	defer w.mu.Unlock()
	var echo time.Duration
	if w.peerTimestamp != 0 {
		echo = w.peerTimestamp + now - w.receivedAt // add the time that the timestamp was held here, so it does not count as latency
	}
	binary.BigEndian.PutUint64(w.payload[:], uint64(now))
	binary.BigEndian.PutUint64(w.payload[8:], uint64(echo))
	return w.payload[:]
}

// handleKeepalive records the timestamp of a keepalive and the round-trip time that it shows. The payload may be empty.
func (c *Conn) handleKeepalive(payload []byte) {
	if len(payload) < keepaliveLen {
		return
	}
	w, now := &c.watchdog, time.Since(c.t.timeOrigin)
	w.mu.Lock()
	w.peerTimestamp, w.receivedAt = time.Duration(binary.BigEndian.Uint64(payload)), now
	w.mu.Unlock()
	if echo := time.Duration(binary.BigEndian.Uint64(payload[8:])); echo > 0 && !c.skipRoundTripSamples.Load() {
		c.t.recordRoundTrip(c, max(now-echo, 0))
	}
}

// A latency holds the latest round-trip samples for one replica. It has one sample for the connections that this
// replica dialed and one for those that it accepted, because a request and its response travel on connections dialed by
// different ends, and a proxy may delay only one of them.
type latency struct {
	outbound, inbound roundTrip
	highSince         time.Time // when the mean reached half an election timeout; zero while it is lower
}

// A roundTrip is one sample: a round-trip time, and when and on which connection it was measured.
type roundTrip struct {
	duration time.Duration
	at       time.Time
	conn     *Conn
}

// update keeps the longest current sample of several connections. next replaces r if it is at least as long or comes
// from the same connection, or if r is stale: no newer than cutoff, or from a closed connection. Each connection has
// its own queue, so an idle one says nothing about the one that carries the messages.
func (r *roundTrip) update(next roundTrip, cutoff time.Time) {
	if r.conn == next.conn || next.duration >= r.duration || !r.at.After(cutoff) || r.closed() {
		*r = next
	}
}

func (r *roundTrip) closed() bool { return r.conn != nil && r.conn.isClosed() }

// mean averages the samples taken after the given time. The result has the time of the later sample.
func (l *latency) mean(after time.Time) roundTrip {
	older, newer := l.outbound, l.inbound
	if older.at.After(newer.at) {
		older, newer = newer, older
	}
	switch {
	case older.at.After(after):
		return roundTrip{duration: older.duration/2 + newer.duration/2, at: newer.at}
	case newer.at.After(after):
		return newer
	}
	return roundTrip{}
}

func (t *Transport) recordRoundTrip(c *Conn, took time.Duration) {
	now := time.Now()
	cutoff := now.Add(-t.baseTimeoutTimes(sampleWindowFactor))
	t.mu.Lock()
	defer t.mu.Unlock()
	l := t.latencies[c.replica]
	if l.mean(cutoff).at.IsZero() { // without a recent sample, it is unknown whether the latency stayed high
		l.highSince = time.Time{}
	}
	if c.outboundEstablished { // this replica dialed c
		l.outbound.update(roundTrip{took, now, c}, cutoff)
	} else {
		l.inbound.update(roundTrip{took, now, c}, cutoff)
	}
	if l.mean(cutoff).duration < t.cfg.Self.ElectionTimeout/2 {
		l.highSince = time.Time{}
	} else if l.highSince.IsZero() {
		l.highSince = now
	}
	t.latencies[c.replica] = l
}

// SustainedHighRoundTrip returns the round-trip time to replica if it has stayed at or above half an election timeout,
// and otherwise 0. It requires several slow keepalives in a row, since a pause of either process can delay a single
// one.
func (t *Transport) SustainedHighRoundTrip(replica uint64) time.Duration {
	t.mu.Lock()
	l := t.latencies[replica]
	t.mu.Unlock()
	last := l.mean(time.Now().Add(-t.baseTimeoutTimes(sampleWindowFactor)))
	if l.highSince.IsZero() || last.at.Sub(l.highSince) < t.baseTimeoutTimes(sampleWindowFactor) {
		return 0
	}
	return last.duration
}

// RoundTrip returns how long a request to replica may be in flight, or 0 if unknown. Only open connections count, since
// nothing is in flight on closed ones. For one keepalive interval, the result may include a short pause of either
// process.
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
	return l.mean(time.Now().Add(-t.baseTimeoutTimes(sampleWindowFactor))).duration
}

// LongestRoundTrip returns the longest of the recent round trips to all replicas, or 0.
func (t *Transport) LongestRoundTrip() (longest time.Duration) {
	cutoff := time.Now().Add(-t.baseTimeoutTimes(sampleWindowFactor))
	t.mu.Lock()
	defer t.mu.Unlock()
	for replica, l := range t.latencies {
		last := l.mean(cutoff)
		if last.at.IsZero() { // drop stale entries, or those of removed replicas would accumulate
			delete(t.latencies, replica)
		}
		longest = max(longest, last.duration)
	}
	return longest
}
