package quorumlock

import (
	"errors"
	"math"
	"strings"
	"time"
)

// This file has how long a client waits for a replica. It has to get past two that are ill before its trust ends. The argument is
// in docs/design/clients.md.

const (
	// greetTime is how long one replica has to welcome a client, at most.
	greetTime = 2 * time.Second
	// illAttempts is how many attempts in a row can meet two ill replicas: one ends a round of the addresses, and both begin the next.
	illAttempts = 3
)

// trustLeft is how long the client can rely on its shortest session without another renewal. It is negative if that is over.
func (n *Node) trustLeft() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	until := time.Duration(math.MaxInt64)
	for _, g := range n.groups {
		until = min(until, g.trustEndLocked())
	}
	return until - n.trust()
}

// greetTimeout is how long an attempt to link may take, after so many that failed, and so many of these that timed out.
func (u *uplink) greetTimeout(tries, timeouts int) time.Duration {
	n := u.n
	if n == nil {
		return greetTime
	}
	// There are sessions to be lost: the next replica may be quicker, unless all are far away.
	timeout := min(max(n.shortestTTL()/10, greetTime/8)<<min(tries/2, 3), greetTime)
	if left := n.trustLeft(); left > 0 && timeouts < illAttempts {
		// The next replica may be as far away as the last one. But that link may also have been slow by chance.
		distant := min(u.greeted*3/2, left/2) // only this goroutine changes greeted
		return min(timeout, max(left/5, distant, n.opts.ElectionTimeout/8))
	}
	return timeout
}

// patience is for how much longer a client waits for a renewal to be acknowledged.
func (g *group) patience() time.Duration {
	n, u := g.n, g.n.up
	n.mu.Lock()
	defer n.mu.Unlock()
	u.mu.Lock()
	defer u.mu.Unlock()
	wait := g.shortestTTLLocked() / 2
	switch left := g.trustEndLocked() - u.since; {
	case g.heartbeat.since >= u.since: // this link has renewed the client
		return g.heartbeat.since + wait - n.trust()
	case left > 0:
		// Nothing shows yet that this link is better than the last, so half of the trust is kept for another. But a
		// healthy replica needs time to answer, and one of an older version gathers even the first renewal for a round.
		least := u.greeted + n.opts.ElectionTimeout/5
		if !n.opts.chained {
			least += roundOf(u.hello.TTL, n.opts.ElectionTimeout)
		}
		wait = max(left/2, least)
	default: // nothing is at stake, and the last owner of a slot may have promised next to no time
		wait = max(wait, n.opts.ElectionTimeout)
	}
	return u.since + wait - n.trust()
}

// outagePause is the pause after a replica without a quorum has refused the client. Once that cannot be a matter of two ill
// replicas, all clients of the cluster are trying, and each attempt costs the few replicas that are left a handshake.
func (u *uplink) outagePause(tries int) time.Duration {
	if u.n == nil || tries < illAttempts {
		return 0
	}
	return u.n.opts.ElectionTimeout
}

// capPause shortens a pause between attempts as the trust runs out, or the client could sleep through the return of the quorum.
func (u *uplink) capPause(pause time.Duration) time.Duration {
	if n := u.n; n != nil {
		if left := n.trustLeft(); left > 0 {
			return min(pause, max(left/4, n.opts.ElectionTimeout/20))
		}
	}
	return pause
}

// An outageRefusal is the answer of a replica that has no quorum. It says who is missing.
type outageRefusal string

func (r outageRefusal) Error() string { return string(r) }

// welcomeError returns the error for the reason that a welcome gives.
func welcomeError(reason string) error {
	if missing, ok := strings.CutPrefix(reason, ErrNoQuorum.Error()+": "); ok {
		return outageRefusal(missing)
	}
	return errors.New(reason)
}

// shortestTTL is that of the client and its sessions.
func (n *Node) shortestTTL() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	shortest := n.up.hello.TTL
	for _, g := range n.groups {
		shortest = min(shortest, g.shortestTTLLocked())
	}
	return shortest
}
