package client

import (
	"errors"
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
)

// This file decides how long a client waits for a replica. The client must get past two faulty replicas before its local
// lease, the time for which it may use its locks without a renewal, runs out. The argument is in docs/design/clients.md.

// IllAttempts is how many consecutive attempts can go to two faulty replicas: one ends a round of the addresses, and both
// start the next.
const IllAttempts = 3

// How often a client waits for a processor during a handshake, and between receiving and applying an acknowledgement.
const greetWaits, acknowledgeWaits = 8, 2

// A schedule times the attempts to make a link.
type schedule interface {
	// timeout bounds the next attempt, given how many have failed and how many of those timed out.
	timeout(attempts, timeouts int) time.Duration
	// delay returns the wait after a failed attempt, given the usual backoff. noQuorum says that the replica has none.
	delay(usual time.Duration, attempts int, noQuorum bool) time.Duration
	// isFatal reports whether an error ends the attempts.
	isFatal(err error) bool
	// reportOutage receives the best explanation so far of why there is no link.
	reportOutage(summary string)
}

// firstConnect is the schedule of the first link. No session is at stake, and a caller waits for the result.
type firstConnect struct {
	electionTimeout time.Duration // assumed, since only the welcome gives the cluster's
	maxDoublings    int           // of the timeout
	scheduling      *proc.SchedulingMeter
}

func (s firstConnect) timeout(_, timeouts int) time.Duration {
	return protocol.HandshakeTimeout(s.electionTimeout)<<min(timeouts/IllAttempts, s.maxDoublings) + s.scheduling.Slack(greetWaits)
}

func (firstConnect) delay(usual time.Duration, _ int, _ bool) time.Duration { return usual }

func (firstConnect) isFatal(err error) bool {
	return errors.Is(err, errs.ErrDenied) || err == errs.ErrTakenOver
}

// reportOutage does nothing, since the caller gets the cause in its error.
func (firstConnect) reportOutage(string) {}

// failover is the schedule of later links. It goes on until the manager closes, and hurries while a lease is running out.
type failover struct {
	conn  *Conn
	slack func(waits int) time.Duration // added to each timeout; see Conn.starvationSlack
}

// timeout starts short, since the next replica may be faster, unless all are far away.
func (s failover) timeout(attempts, timeouts int) time.Duration {
	u := s.conn
	election, greeted := u.manager.ElectionTimeout, u.greeted // only this goroutine changes greeted
	longest := max(protocol.HandshakeTimeout(election), greeted*3/2)
	timeout := min(max(u.shortestTTL()/10, longest/8)<<min(attempts/2, 3), longest)
	if left := u.trustLeft(); left > 0 && timeouts < IllAttempts {
		// The next replica may be as far away as the last one. But that link may also have been slow by chance.
		distant := min(greeted*3/2, left/2)
		timeout = min(timeout, max(left/5, distant, election/8))
	}
	return timeout + s.slack(greetWaits)
}

func (s failover) delay(usual time.Duration, attempts int, noQuorum bool) time.Duration {
	election := s.conn.manager.ElectionTimeout
	// Two faulty replicas no longer explain it, so all clients are reconnecting, and each attempt costs the few remaining
	// replicas a handshake.
	if noQuorum && attempts >= IllAttempts {
		usual = max(usual, election)
	}
	// The client must not sleep through the return of the quorum while it still has a lease to save.
	if left := s.conn.trustLeft(); left > 0 {
		return min(usual, max(left/4, election/20))
	}
	return usual
}

func (failover) isFatal(error) bool { return false }

func (s failover) reportOutage(summary string) { s.conn.setOutage(summary) }

// trustLeft returns how much is left of the shortest local lease. It is negative once that has expired.
func (u *Conn) trustLeft() time.Duration {
	until := time.Duration(math.MaxInt64)
	for _, g := range u.manager.Groups() {
		until = min(until, g.Lease().TrustEnd)
	}
	return until - u.manager.LeaseClock()
}

// shortestTTL returns the shortest TTL of the client and its sessions.
func (u *Conn) shortestTTL() time.Duration {
	shortest := u.hello.TTL
	for _, g := range u.manager.Groups() {
		shortest = min(shortest, g.Lease().ShortestTTL)
	}
	return shortest
}

// starvationSlack returns the extra time that an operation needs if it waits so many times for a processor in a CPU-starved
// process. Half of the remaining lease is kept for trying another replica.
func (u *Conn) starvationSlack(waits int) time.Duration {
	slack := u.scheduling.Slack(waits)
	if slack > 0 {
		if left := u.trustLeft(); left > 0 {
			return min(slack, left/2)
		}
	}
	return slack
}

// ackTimeLeft returns how much longer the client waits for a renewal to be acknowledged over the current link. lastActive
// is when the lease last needed no renewal, and batching is how long the server may hold a renewal back.
func (u *Conn) ackTimeLeft(l session.Lease, lastActive, batching time.Duration) time.Duration {
	m := u.manager
	u.mu.Lock()
	defer u.mu.Unlock()
	wait := l.ShortestTTL / 2
	switch left := l.TrustEnd - u.since; {
	case lastActive >= u.since: // this link has worked
		return lastActive + wait - m.LeaseClock()
	case left > 0:
		// Nothing shows yet that this link is better than the last, so half of the lease is kept for another. But a
		// healthy replica needs time to respond.
		wait = max(left/2, u.greeted+m.ElectionTimeout/5+batching)
	default: // nothing is at stake, and the last owner of a slot may have granted almost no time
		wait = max(wait, m.ElectionTimeout)
	}
	return u.since + wait - m.LeaseClock()
}
