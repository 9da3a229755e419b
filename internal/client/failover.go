package client

import (
	"errors"
	"math"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
)

// This file has how long a client waits for a replica. It has to get past two that are ill before its trust ends. The argument is
// in docs/design/clients.md.

// IllAttempts is how many attempts in a row can meet two ill replicas: one ends a round of the addresses, and both begin the next.
const IllAttempts = 3

// trustLeft is how long the client can rely on its shortest session without another renewal. It is negative if that is over.
func (u *Uplink) trustLeft() time.Duration {
	until := time.Duration(math.MaxInt64)
	for _, g := range u.Holder.Groups() {
		until = min(until, g.Lease().TrustEnd)
	}
	return until - u.Holder.Trust()
}

// shortestTTL is that of the client and its sessions.
func (u *Uplink) shortestTTL() time.Duration {
	shortest := u.hello.TTL
	for _, g := range u.Holder.Groups() {
		shortest = min(shortest, g.Lease().ShortestTTL)
	}
	return shortest
}

// greetTimeout is how long an attempt to link may take, after so many that failed, and so many of these that timed out.
func (u *Uplink) greetTimeout(tries, timeouts int) time.Duration {
	hr := u.Holder
	switch {
	case hr == nil && u.inSlot:
		return protocol.HandshakeTimeout(u.assumedElection)
	case hr == nil: // the cluster's election timeout may be much longer, and so may its round trips
		return protocol.HandshakeTimeout(u.assumedElection) << min(timeouts/IllAttempts, 3)
	}
	// There are sessions to be lost: the next replica may be quicker, unless all are far away.
	longest := max(protocol.HandshakeTimeout(hr.ElectionTimeout), u.greeted*3/2)
	timeout := min(max(u.shortestTTL()/10, longest/8)<<min(tries/2, 3), longest)
	if left := u.trustLeft(); left > 0 && timeouts < IllAttempts {
		// The next replica may be as far away as the last one. But that link may also have been slow by chance.
		distant := min(u.greeted*3/2, left/2) // only this goroutine changes greeted
		return min(timeout, max(left/5, distant, hr.ElectionTimeout/8))
	}
	return timeout
}

// allowance is what a timeout needs in addition in a starved process. Half of the trust that is left is kept for another replica,
// unless the client waits out an overload.
func (u *Uplink) allowance(waits int) time.Duration {
	more := u.scheduling.Allowance(waits)
	if congestion := u.congestionAllowance(); congestion > 0 {
		return more + congestion
	}
	if more > 0 && u.Holder != nil {
		if left := u.trustLeft(); left > 0 {
			return min(more, left/2)
		}
	}
	return more
}

// congestionAllowance is how much longer a client of a slot waits for an overloaded cluster, if it knows of no hold and no place in
// a queue. No other link would be faster, and thousands of handshakes would keep the overload going.
//
// It is to wait four round trips in all. Its usual two election timeouts cover short ones, and waiting longer would only cost it the
// claims that it has not heard of. Long ones count only so far, since they may have spanned an outage.
func (u *Uplink) congestionAllowance() time.Duration {
	const trips, usualElections, maxElections = 4, 2, 4
	hr := u.Holder
	if hr == nil || !u.inSlot {
		return 0
	}
	more := trips*hr.CongestedRoundTrip() - usualElections*hr.ElectionTimeout
	if more <= 0 || hr.HasStake() {
		return 0
	}
	return min(more, maxElections*hr.ElectionTimeout)
}

// patience is for how much longer a client waits for a renewal to be acknowledged in a group.
func (u *Uplink) patience(g *session.Group) time.Duration {
	hr, l := u.Holder, g.Lease()
	u.mu.Lock()
	defer u.mu.Unlock()
	wait := l.ShortestTTL / 2
	switch left := l.TrustEnd - u.since; {
	case max(l.Renewed, l.Woke) >= u.since: // this link has renewed the client
		return max(l.Renewed, l.Woke) + wait - hr.Trust()
	case left > 0:
		// Nothing shows yet that this link is better than the last, so half of the trust is kept for another. But a
		// healthy replica needs time to answer, and one of an older version gathers even the first renewal for a round.
		least := u.greeted + hr.ElectionTimeout/5
		if !u.inSlot {
			least += protocol.RenewalRound(u.hello.TTL, hr.ElectionTimeout)
		}
		wait = max(left/2, least)
	default: // nothing is at stake, and the last owner of a slot may have promised next to no time
		wait = max(wait, hr.ElectionTimeout)
	}
	return u.since + wait - hr.Trust()
}

// outagePause is the pause after a replica without a quorum has refused the client. Once that cannot be a matter of two ill
// replicas, all clients of the cluster are trying, and each attempt costs the few replicas that are left a handshake.
func (u *Uplink) outagePause(tries int) time.Duration {
	if u.Holder == nil || tries < IllAttempts {
		return 0
	}
	return u.Holder.ElectionTimeout
}

// capPause shortens a pause between attempts as the trust runs out, or the client could sleep through the return of the quorum.
func (u *Uplink) capPause(pause time.Duration) time.Duration {
	if hr := u.Holder; hr != nil {
		if left := u.trustLeft(); left > 0 {
			return min(pause, max(left/4, hr.ElectionTimeout/20))
		}
	}
	return pause
}

// An outageRefusal is the answer of a replica that has no quorum. It says who is missing.
type outageRefusal string

func (r outageRefusal) Error() string { return string(r) }

// welcomeError returns the error for the reason that a welcome gives.
func welcomeError(reason string) error {
	if missing, ok := strings.CutPrefix(reason, errs.ErrNoQuorum.Error()+": "); ok {
		return outageRefusal(missing)
	}
	return errors.New(reason)
}
