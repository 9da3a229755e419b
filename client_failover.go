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
	// illAttempts is how many attempts in a row can meet two ill replicas: one ends a round of the addresses, and both begin the next.
	illAttempts = 3
)

// trustLeft is how long the client can rely on its shortest session without another renewal. It is negative if that is over.
func (u *uplink) trustLeft() time.Duration {
	until := time.Duration(math.MaxInt64)
	for _, g := range u.n.allGroups() {
		until = min(until, g.lease().trustEnd)
	}
	return until - u.n.trust()
}

// shortestTTL is that of the client and its sessions.
func (u *uplink) shortestTTL() time.Duration {
	shortest := u.hello.TTL
	for _, g := range u.n.allGroups() {
		shortest = min(shortest, g.lease().shortestTTL)
	}
	return shortest
}

// greetTimeout is how long an attempt to link may take, after so many that failed, and so many of these that timed out.
func (u *uplink) greetTimeout(tries, timeouts int) time.Duration {
	n := u.n
	if n == nil {
		return greetTime
	}
	// There are sessions to be lost: the next replica may be quicker, unless all are far away.
	timeout := min(max(u.shortestTTL()/10, greetTime/8)<<min(tries/2, 3), greetTime)
	if left := u.trustLeft(); left > 0 && timeouts < illAttempts {
		// The next replica may be as far away as the last one. But that link may also have been slow by chance.
		distant := min(u.greeted*3/2, left/2) // only this goroutine changes greeted
		return min(timeout, max(left/5, distant, n.ElectionTimeout/8))
	}
	return timeout
}

// patience is for how much longer a client waits for a renewal to be acknowledged in a group.
func (u *uplink) patience(g *group) time.Duration {
	n, l := u.n, g.lease()
	u.mu.Lock()
	defer u.mu.Unlock()
	wait := l.shortestTTL / 2
	switch left := l.trustEnd - u.since; {
	case l.renewed >= u.since: // this link has renewed the client
		return l.renewed + wait - n.trust()
	case left > 0:
		// Nothing shows yet that this link is better than the last, so half of the trust is kept for another. But a
		// healthy replica needs time to answer, and one of an older version gathers even the first renewal for a round.
		least := u.greeted + n.ElectionTimeout/5
		if !u.inSlot {
			least += roundOf(u.hello.TTL, n.ElectionTimeout)
		}
		wait = max(left/2, least)
	default: // nothing is at stake, and the last owner of a slot may have promised next to no time
		wait = max(wait, n.ElectionTimeout)
	}
	return u.since + wait - n.trust()
}

// outagePause is the pause after a replica without a quorum has refused the client. Once that cannot be a matter of two ill
// replicas, all clients of the cluster are trying, and each attempt costs the few replicas that are left a handshake.
func (u *uplink) outagePause(tries int) time.Duration {
	if u.n == nil || tries < illAttempts {
		return 0
	}
	return u.n.ElectionTimeout
}

// capPause shortens a pause between attempts as the trust runs out, or the client could sleep through the return of the quorum.
func (u *uplink) capPause(pause time.Duration) time.Duration {
	if n := u.n; n != nil {
		if left := u.trustLeft(); left > 0 {
			return min(pause, max(left/4, n.ElectionTimeout/20))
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
