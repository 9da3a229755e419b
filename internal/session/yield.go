package session

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session/admission"
)

// This file makes the acquires and handshakes of a client wait while its admission.Policy says so.

// A yieldState has the work that waits for a renewal.
type yieldState struct {
	released      proc.Broadcast // notified when the acquires may go on
	isWatched     atomic.Bool    // see watchYield
	handshake     chan struct{}  // signaled when one handshake may go on
	overloadEnded proc.Broadcast
}

func (y *yieldState) release(r admission.Release) {
	switch r {
	case admission.ReleaseNothing:
	case admission.ReleaseAcquires:
		y.released.Notify()
		proc.Signal(y.handshake)
	case admission.ReleaseAll:
		y.released.Notify()
		y.overloadEnded.Notify()
	}
}

// restLeft returns how long the rest still lasts, or 0.
func (c *LoadControl) restLeft() time.Duration {
	p, o := c.current()
	return p.RestLeft(o.Now)
}

// mustYield reports whether new work must wait. The caller must not hold Manager.Mu.
//
// Once the lease has ended, there is nothing left to protect, and a call may have to report that its session has ended.
func (c *LoadControl) mustYield() bool {
	if !c.isClient() {
		return false
	}
	p, o := c.current()
	return p.AcquiresMustWait(o, c.isReplicaSlow) && o.Now < c.manager.groups[0].Lease().Expiry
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

// YieldHandshake waits until a handshake with a slot may start, or stop is closed. In an overload, only one handshake
// follows each renewal that releases the acquires. The caller must not hold Manager.Mu.
func (c *LoadControl) YieldHandshake(stop <-chan struct{}) {
	if !c.isClient() {
		return
	}
	ended := c.yield.overloadEnded.Wait()
	if p, o := c.current(); p.HandshakeMustWait(o, c.manager.AllGroupsInContact) {
		select {
		case <-c.yield.handshake:
		case <-ended:
		case <-stop:
		}
	}
}
