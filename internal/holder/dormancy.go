package holder

import (
	"errors"
	"fmt"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/errs"
	"github.com/quorumlock/quorumlock/internal/proc"
)

// A client of a slot that holds nothing and asks for nothing is dormant: it sends no renewal and runs no timer. Its sessions
// outlive their trust, since nothing relies on them. The argument is in docs/design/fast-tier.md, "Dormant clients".

// ErrDormant ends a session that was lost while it was dormant. An acquire that fails with it is repeated in a new session.
var ErrDormant = fmt.Errorf("%w while it held nothing", errs.ErrSessionExpired)

// busyGap is the time between two wake-ups below which a client stays awake: it would stop and start its timers for each call.
const busyGap = 20 * time.Millisecond

// dormancy is that state of a client of a slot. Env.Mu guards it.
type dormancy struct {
	dormant   bool
	sporadic  bool          // the last wake-up came long after the one before
	unrenewed bool          // no renewal was acknowledged since
	woke      time.Duration // when, by the trust clock
	alarm     *clock.Timer  // starts the loops, unless the client is dormant again by then
	awake     chan struct{} // has a token when the link is to be watched again
}

// Dormant reports whether the client is dormant. If so, the channel gets a token when its link is to be watched again.
func (hr *Holder) Dormant() (bool, <-chan struct{}) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	return hr.dormancy.dormant, hr.dormancy.awake
}

// restLocked makes a client of a slot dormant if it is idle, and reports whether it is dormant.
func (g *Group) restLocked() bool {
	hr, d := g.holder, &g.holder.dormancy
	if d.dormant || hr.cfg.mayRest == nil || !g.idleLocked() || !hr.cfg.mayRest() {
		return d.dormant
	}
	d.dormant = true
	if d.alarm != nil {
		d.alarm.Stop()
	}
	for _, p := range g.sessions {
		p.dormant = true
		p.timer.Stop()
	}
	return true
}

// idleLocked reports whether the group has no claim, and nothing in flight.
func (g *Group) idleLocked() bool {
	if len(g.proposer.sent) > 0 || !g.proposer.empty() || len(g.calls.under) > 0 || g.renewing != nil || !g.IsReady() {
		return false
	}
	for _, p := range g.sessions {
		if p.state != sessionOpen || p.claims.len() > 0 {
			return false
		}
	}
	return true
}

// Wake ends the dormancy of a client that is about to ask a question: only renewals show that the link still works.
func (hr *Holder) Wake() {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	hr.wakeLocked()
}

func (hr *Holder) wakeLocked() {
	d := &hr.dormancy
	if !d.dormant || hr.ErrLocked() != nil {
		return
	}
	now := hr.Trust()
	d.dormant, d.unrenewed, d.sporadic, d.woke = false, true, now-d.woke >= busyGap, now
	if d.alarm == nil {
		d.alarm = hr.Clock.AfterFunc(hr.ElectionTimeout/4, hr.startLoops)
	} else {
		d.alarm.Reset(hr.ElectionTimeout / 4)
	}
}

// startLoops has the client renew and its link watched. It is safe with Env.Mu held.
func (hr *Holder) startLoops() {
	proc.Signal(hr.wanted)
	proc.Signal(hr.dormancy.awake)
}

// renewedAwakeLocked is called when a renewal has extended the trust in the sessions.
func (g *Group) renewedAwakeLocked() {
	hr, d := g.holder, &g.holder.dormancy
	if !d.unrenewed || d.dormant {
		return
	}
	d.unrenewed = false
	for _, p := range g.sessions {
		p.rouseLocked()
	}
	if g.heartbeat.span < hr.ElectionTimeout { // the next renewal is due before the alarm
		hr.startLoops()
	}
}

// rouseLocked has a session lost at the end of its trust again, at once if that has passed. Every grant calls it, so that no
// hold depends on a dormant session.
func (s *Session) rouseLocked() {
	if s.dormant && s.state == sessionOpen {
		s.dormant = false
		s.timer.Reset(max(s.holder.doubtIn(s), time.Millisecond))
	}
}

// dormantCause returns the cause with which a session ends.
func (s *Session) dormantCause(cause error) error {
	if s.dormant && errors.Is(cause, errs.ErrSessionExpired) {
		return ErrDormant
	}
	return cause
}
