package session

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/sessions"
)

// A client's acquires yield to its renewals: none starts while a renewal is late because of an overload. Otherwise the
// acquires would keep the replicas too busy to renew anybody. See "Yielding to renewals" in docs/design/clients.md.

// A yieldState has the work that waits for a renewal.
type yieldState struct {
	released      proc.Broadcast // notified when the acquires may go on
	isWatched     atomic.Bool    // see watchYield
	handshake     chan struct{}  // signaled when one handshake may go on
	overloadEnded proc.Broadcast
	restUntil     atomic.Int64  // by LeaseClock; see restAfter; written with Manager.Mu held
	releasedAt    time.Duration // the uptime at which an acknowledgment last released the acquires; Manager.Mu guards it
}

// maxRestInElectionTimeouts limits a rest.
const maxRestInElectionTimeouts = 10

// restAfter returns how long new work waits after a renewal that an overload has made late by the given time. With a thousand
// clients, even one batch per client and round trip can be too much. The rest grows with the square of the delay, so that a mild
// overload costs little throughput.
func (c *LoadControl) restAfter(lateBy time.Duration) time.Duration {
	const factor = 8
	if !c.signs.crowded.Load() {
		return 0
	}
	late := lateBy.Seconds() / c.ElectionTimeout.Seconds()
	if c.isReplicaOverrun() {
		late *= 2
	}
	return time.Duration(min(factor*late*late, maxRestInElectionTimeouts) * float64(c.ElectionTimeout))
}

// restLeft returns how long the rest still lasts, or 0.
func (c *LoadControl) restLeft() time.Duration {
	if until := c.yield.restUntil.Load(); until != 0 {
		return max(time.Duration(until)-c.LeaseClock(), 0)
	}
	return 0
}

func (c *LoadControl) isResting() bool { return c.restLeft() > 0 }

func (c *LoadControl) isRestingOrLate() bool { return c.isResting() || c.IsRenewalLate() }

// mustYield reports whether new work must wait. The caller must not hold Manager.Mu.
//
// Once the lease has ended, there is nothing left to protect, and a call may have to report that its session has ended.
func (c *LoadControl) mustYield() bool {
	return c.isClient() && c.isRestingOrLate() && c.SeemsOverloaded() && c.LeaseClock() < c.manager.groups[0].Lease().Expiry
}

// Yield waits until new work may start, or the node stops. It returns ctx.Err() if ctx is done first. It does not check
// again once it is released, since in a lasting overload the next renewal is late already.
func (c *LoadControl) Yield(ctx context.Context) error {
	released := c.yield.released.Wait()
	if !c.mustYield() {
		return nil
	}
	c.watchYield()
	select {
	case <-released:
	case <-c.Ctx.Done():
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// watchYield releases the waiting calls if the rest or the signs of an overload end without an acknowledgment. Thousands of calls may wait,
// so one timer checks that for all of them.
func (c *LoadControl) watchYield() {
	y := &c.yield
	if y.isWatched.Swap(true) {
		return
	}
	c.Clock.AfterFunc(min(cmp.Or(c.restLeft(), c.ElectionTimeout), c.ElectionTimeout), func() {
		y.isWatched.Store(false)
		if c.Ctx.Err() == nil && c.mustYield() {
			c.watchYield()
		} else {
			y.released.Notify()
		}
	})
}

// YieldHandshake waits until a handshake with a slot may start, or stop is closed. A handshake costs as much as several
// batches, so in an overload only one follows each renewal that releases the acquires. The caller must not hold Manager.Mu.
func (c *LoadControl) YieldHandshake(stop <-chan struct{}) {
	ended := c.yield.overloadEnded.Wait()
	isWaitingForRenewal := c.IsOverloaded() && c.isRestingOrLate()
	isReconnecting := c.WasOverloaded() && !c.manager.AllGroupsInContact()
	if isWaitingForRenewal || isReconnecting {
		select {
		case <-c.yield.handshake:
		case <-ended:
		case <-stop:
		}
	}
}

// endYieldLocked is called when a client's renewal is acknowledged. See recordRenewalLocked for the arguments.
func (c *LoadControl) endYieldLocked(took, heldBack time.Duration) {
	if !c.isClient() {
		return
	}
	y := &c.yield
	rest := c.restAfter(c.recordRenewalLocked(took, heldBack))
	if rest > 0 { // all clients see the same delay, and must not return together
		rest = c.Jitter.Around(rest)
	}
	until := int64(c.LeaseClock() + rest)
	switch {
	case !c.IsOverloaded():
		y.restUntil.Store(0)
		y.releasedAt = c.Uptime()
		y.released.Notify()
		y.overloadEnded.Notify()
	case c.isResting(): // a faster renewal shortens the rest
		y.restUntil.Store(min(y.restUntil.Load(), until))
	case c.othersAwaitRenewalLocked(took - heldBack):
		y.restUntil.Store(until)
	default:
		y.restUntil.Store(until)
		y.releasedAt = c.Uptime()
		y.released.Notify()
		proc.Signal(y.handshake)
	}
}

// othersAwaitRenewalLocked reports whether the acquires must rest first, after a renewal with the given round trip. After an election,
// all clients are short of lease, and the acquires of the first ones to be renewed would delay the renewals of the others.
func (c *LoadControl) othersAwaitRenewalLocked(roundTrip time.Duration) bool {
	hasWaitedLong := c.Uptime()-c.yield.releasedAt >= maxRestInElectionTimeouts*c.ElectionTimeout
	return c.isReplicaOverrun() && roundTrip > c.ElectionTimeout && !hasWaitedLong
}

// batchPatience returns how long a batch may wait in the queues of an overloaded cluster before it is repeated, or 0 if there
// seems to be no overload. A copy would only lengthen the queues. The usual reasons for a lost batch are a new leader and a new
// link, which cause a retransmission at once. The caller must not hold Manager.Mu.
func (c *LoadControl) batchPatience() time.Duration {
	if c.SeemsOverloaded() {
		return 4 * c.ElectionTimeout
	}
	return 0
}

// renewInterval returns the time between two renewals. A process that is starved of CPU sees its renewals applied
// later, so it sends them earlier. The caller may ask for a head start for another reason, and the longer one counts.
func (c *LoadControl) renewInterval(ttl, headStart time.Duration) time.Duration {
	every := sessions.RenewEvery(ttl)
	starvation := c.Scheduling.Slack(cpuWaitsPerRenewal) // the expected total delay of that many waits
	return max(every-max(starvation, headStart), every/4)
}
