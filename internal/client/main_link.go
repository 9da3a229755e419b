package client

import (
	"log/slog"
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/sessions"
)

const overdueMessage = "no renewal succeeds over this link: trying another replica"

// A mainLink is one link of a Client to a replica.
type mainLink struct {
	stream  link.Stream
	silence silenceDetector
	done    chan struct{} // closed once its last frame has been handled

	ownerSearch ownerSearch

	// successor receives the next link, if that is found while this link is up. It is closed when the search is over.
	successor chan establishedLink
}

// newMainLink returns the state of a new link.
func newMainLink(stream link.Stream, conn *muxConn) *mainLink {
	return &mainLink{
		stream: stream, silence: silenceDetector{conn: conn}, done: make(chan struct{}), successor: make(chan establishedLink, 1),
		ownerSearch: ownerSearch{begun: make(chan struct{}, 1)},
	}
}

// leave closes the link, and waits until its last frame has been handled. So the frames of two links never interleave.
func (l *mainLink) leave() {
	l.stream.Close()
	<-l.done
}

// monitorLink looks for another link whenever there is a reason to leave this one.
func (c *Client) monitorLink(l *mainLink) {
	defer close(l.successor)
	m := c.Manager
	// A session with a shorter TTL may be opened meanwhile. A TTL is at least five election timeouts, so checking once per
	// election timeout notices that session in time.
	for left := time.Duration(0); m.Sleep(min(left, m.ElectionTimeout), l.done, l.ownerSearch.begun) && !proc.IsClosed(l.done); {
		var next *move
		if next, left = c.nextMove(l); next == nil {
			continue
		}
		if found, err := c.search(l, next); err == nil {
			l.successor <- found
			return
		}
	}
}

// nextMove returns the reason to leave a link, or else nil and the time until its renewal is overdue.
func (c *Client) nextMove(l *mainLink) (_ *move, left time.Duration) {
	m := c.Manager
	isSilent := c.isSilent(&l.silence)
	left = c.confirmTimeLeft(func() time.Duration { return c.renewalTimeLeft(l) })
	isOverdue := func() bool { return c.renewalTimeLeft(l) <= 0 }
	switch {
	case left <= 0:
		return &move{message: overdueMessage, level: slog.LevelWarn, isNeeded: isOverdue}, 0
	case isSilent && c.switcher.due(m.Uptime(), m.ElectionTimeout):
		isStillSilent := func() bool { return !l.silence.received.Load() || isOverdue() }
		return &move{message: "the replica does not respond: trying the next", level: slog.LevelInfo, isNeeded: isStillSilent}, 0
	case c.switcher.slow.Load() && c.addressCount() >= 2 && c.switcher.due(m.Uptime(), m.ElectionTimeout):
		return &move{message: "the replica is much slower than another: trying the next", level: slog.LevelInfo, dial: c.dialQuickly}, 0
	}
	if next := c.ownerMove(l); next != nil {
		return next, 0
	}
	return c.hostedMove(l), left
}

// renewalTimeLeft returns the time until the acknowledgment of a renewal is overdue.
func (c *Client) renewalTimeLeft(l *mainLink) (left time.Duration) {
	m := c.Manager
	left = math.MaxInt64
	for _, g := range m.Groups() {
		// A replica may delay a renewal by batchDelay, to batch it with others. Also allow for
		// CPU starvation: this process waits for a CPU ackWakeups times to handle the acknowledgment.
		lease, batchDelay := g.Lease(), protocol.RenewalBatchDelay(c.hello.TTL, m.ElectionTimeout)
		left = min(left, c.ackTimeLeft(lease, lease.Renewed, batchDelay)+c.cpuStarvationSlack(ackWakeups))
	}
	// An overload explains the delay while the replica still answers. The handshakes of all clients would add to it.
	if m.Load.IsOverloaded() {
		heardAt := time.Duration(l.silence.heardAt.Load())
		return max(left, heardAt+sessions.RenewEvery(c.shortestTTL())+c.slowRoundTrip()-m.Uptime())
	}
	return left
}

// closeWhenLeaseEnds closes a link whose renewal is overdue, once the lease that it could have saved is over. The client then
// reports an outage. It returns early if stop is closed.
func (c *Client) closeWhenLeaseEnds(l *mainLink, stop <-chan struct{}) {
	m := c.Manager
	for !proc.IsClosed(stop) {
		left := max(c.renewalTimeLeft(l), c.leaseLeft())
		if m.Load.IsOverloaded() { // a new link would be no faster
			left = max(left, c.leaseLeft()+protocol.HandshakeLimit(m.ElectionTimeout))
		}
		if left <= 0 {
			l.stream.Close()
			return
		}
		if !m.Sleep(min(left, m.ElectionTimeout), stop) {
			return
		}
	}
}
