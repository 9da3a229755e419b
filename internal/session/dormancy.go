package session

import (
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A client of a slot renews only while something relies on its sessions. With nothing but requests in flight it coasts: its
// batches renew it, and further renewals would only add to an overload. With nothing at all it is dormant, and runs no timer.
// Its sessions then outlive their trust. The argument is in docs/design/fast-tier.md, "Dormant clients".

// busyGap is the time between two wake-ups below which a client stays awake: it would stop and start its timers for each call.
const busyGap = 20 * time.Millisecond

// dormancy is that state of a client of a slot. Env.Mu guards it.
type dormancy struct {
	dormant   bool
	sporadic  bool          // the last wake-up came long after the one before
	unrenewed bool          // no renewal was acknowledged since then, or since the link began
	woke      time.Duration // when, by the trust clock

	// The loops that renew and that watch the link end while they are not needed, since a process may have thousands of such
	// clients. Unless the client is dormant, the alarm runs meanwhile and starts them again.
	alarm    *clock.Timer
	unlooped bool   // renewLoop has ended
	watch    func() // the loop that has ended, or nil
}

// Dormant reports whether this is a dormant client of a slot.
func (hr *Holder) Dormant() bool {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	return hr.dormancy.dormant
}

// ParkWatch reports whether the loop that watches the link may end, since the client is dormant. If so, watch is run in a new
// goroutine when it is needed again, unless over is closed.
func (hr *Holder) ParkWatch(watch func(), over <-chan struct{}) bool {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	if hr.dormancy.dormant && !proc.IsClosed(over) { // else it could displace that of the next link
		hr.dormancy.watch = watch
	}
	return hr.dormancy.dormant
}

// parkRenewalsLocked reports whether renewLoop is to end.
func (g *Group) parkRenewalsLocked() bool {
	hr := g.holder
	if !g.restLocked() && !g.coastingLocked() {
		return false
	}
	if hr.dormancy.unlooped = true; !hr.dormancy.dormant {
		hr.setAlarmLocked()
	}
	return true
}

// restLocked makes a client of a slot dormant if it is idle, and reports whether it is dormant. It first needs a renewal since
// it woke, or calls that give up early would never find that the link is silent.
func (g *Group) restLocked() bool {
	hr, d := g.holder, &g.holder.dormancy
	if d.dormant || d.unrenewed || hr.cfg.mayRest == nil || !g.idleLocked() || !hr.cfg.mayRest() {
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

// coastingLocked reports whether a client of a slot has a batch in flight, and neither a hold nor a place in a queue.
func (g *Group) coastingLocked() bool {
	return g.holder.cfg.mayRest != nil && len(g.proposer.sent) > 0 && !g.hasStakeLocked() && g.holder.cfg.mayRest()
}

// HasStake reports whether a client of a slot knows of a hold or a place in a queue, which it would lose with its trust.
func (hr *Holder) HasStake() bool {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	return hr.groups[0].hasStakeLocked()
}

func (g *Group) hasStakeLocked() bool {
	for _, p := range g.sessions {
		for c := range p.claims.all() {
			if s := c.state(); s == claimGranted || s == claimReturned || s == claimQueued {
				return true
			}
		}
	}
	return false
}

// Wake ends the dormancy of a client that is about to ask a question: only renewals show that the link still works.
func (hr *Holder) Wake() {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	hr.wakeLocked()
}

func (hr *Holder) wakeLocked() {
	d := &hr.dormancy
	if !d.dormant {
		return
	}
	now := hr.Trust()
	d.dormant, d.unrenewed, d.sporadic, d.woke = false, true, now-d.woke >= busyGap, now
	hr.setAlarmLocked()
}

func (hr *Holder) setAlarmLocked() {
	switch d, soon := &hr.dormancy, hr.ElectionTimeout/4; {
	case hr.ErrLocked() != nil:
	case d.alarm == nil:
		d.alarm = hr.Clock.AfterFunc(soon, hr.groups[0].ringAlarm)
	default:
		d.alarm.Reset(soon)
	}
}

// ringAlarm starts the loops that are needed now.
func (g *Group) ringAlarm() {
	hr, d := g.holder, &g.holder.dormancy
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	switch {
	case g.restLocked():
	case !g.coastingLocked():
		hr.startLoopsLocked()
	default:
		if hr.Trust()-max(d.woke, g.heartbeat.since) >= hr.ElectionTimeout {
			hr.startWatchLocked()
		}
		hr.setAlarmLocked()
	}
}

func (hr *Holder) startLoopsLocked() {
	hr.startWatchLocked()
	if d := &hr.dormancy; d.unlooped && hr.ErrLocked() == nil {
		d.unlooped = false
		hr.Goroutines.Go(hr.renewLoop)
	}
}

func (hr *Holder) startWatchLocked() {
	if d := &hr.dormancy; d.watch != nil && hr.ErrLocked() == nil {
		hr.Goroutines.Go(d.watch)
		d.watch = nil
	}
}

// renewedAwakeLocked is called when a renewal has extended the trust in the sessions.
func (g *Group) renewedAwakeLocked() {
	d := &g.holder.dormancy
	if !d.unrenewed || d.dormant {
		return
	}
	d.unrenewed = false
	for _, p := range g.sessions {
		p.rouseLocked()
	}
}

// rouseLocked has a session lost at the end of its trust again, at once if that has passed. Every grant does, so that no
// hold depends on a dormant session.
func (s *Session) rouseLocked() {
	if s.dormant && s.state == sessionOpen {
		s.dormant = false
		s.timer.Reset(max(s.holder.doubtIn(s), time.Millisecond))
	}
}

// reliesLocked is called for each grant. With little trust in a slot, the next renewal cannot wait for the alarm.
func (s *Session) reliesLocked() {
	s.rouseLocked()
	if hr := s.holder; hr.dormancy.unlooped && hr.groups[0].heartbeat.span < hr.ElectionTimeout {
		hr.startLoopsLocked()
	}
}
