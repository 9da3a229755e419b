package session

import (
	"fmt"
	"math"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// alive reports whether the session can be trusted by the clock. One that is still
// being opened has nothing to lose.
func (s *Session) alive() bool {
	until := s.trusted.Load()
	return until == 0 || s.holder.LeaseClock() < time.Duration(until)
}

// remaining is how long the session can be trusted without another renewal.
func (s *Session) remaining() time.Duration {
	return time.Duration(s.trusted.Load()) - s.holder.LeaseClock()
}

// distrustLocked ends a session that can no longer be trusted by the clock. Env.Mu is held.
func (hr *Manager) distrustLocked(s *Session) {
	if s.state != sessionOpen || s.dormant || s.alive() {
		return
	}
	hr.Log.Warn("session lost: it could not be renewed in time", "session", s.id.String(), "delay", proc.RoundDelay(hr.Scheduling.MaxDelay()))
	why := hr.blameStarvation(hr.policy.expiryCauseLocked(), hr.policy.durationLocked(s.ttl))
	hr.endSessionLocked(s, fmt.Errorf("%w: not renewed in time: %w", errs.ErrSessionExpired, why))
}

// extendLocked counts the trust in a session's part from the last renewal that its group has
// acknowledged. Env.Mu is held.
func (hr *Manager) extendLocked(p *groupSession) {
	until := max(p.g.heartbeat.since+hr.policy.durationLocked(p.ttl), 1) // 0 would have no end: see alive
	if !p.opened || p.state != sessionOpen || until <= p.until {
		return
	}
	if !p.dormant && !p.alive() {
		hr.distrustLocked(p.Session) // what was once given up stays so
		return
	}
	p.until = until
	hr.relyLocked(p.Session)
}

// relyLocked counts the trust in a session: that in the part which can be trusted least. The
// session is one, so it is lost in all groups when it is in one. Env.Mu is held.
func (hr *Manager) relyLocked(s *Session) {
	until := time.Duration(math.MaxInt64)
	s.eachLocked(func(p *groupSession) {
		if p.opened {
			until = min(until, p.until)
		}
	})
	before := time.Duration(s.trusted.Load())
	s.trusted.Store(int64(until))
	if until > before {
		s.troubled = false
	}
	if s.timer == nil {
		s.timer = hr.Clock.AfterFunc(hr.doubtIn(s), func() { hr.doubt(s) })
	} else if until < before { // a group that was slow to open it
		s.timer.Reset(max(hr.doubtIn(s), time.Millisecond))
	}
}

// doubtIn tells how long it is until trust in a session may be in doubt: half of
// its trust is gone, or, when that was noticed, all of it.
func (hr *Manager) doubtIn(s *Session) time.Duration {
	if s.troubled {
		return s.remaining()
	}
	return s.remaining() - hr.policy.durationLocked(s.ttl)/2
}

// doubt is called when trust in a session may be in doubt.
func (hr *Manager) doubt(s *Session) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	hr.distrustLocked(s)
	if s.state != sessionOpen || s.dormant {
		return
	}
	if hr.doubtIn(s) <= 0 && !s.troubled {
		s.troubled = true
		hr.stats.lateRenewal()
		until := hr.Clock.Now().Add(s.remaining())
		hr.policy.jeopardyLocked(s, until)
		hr.warnLocked(s, until)
	}
	s.timer.Reset(max(hr.doubtIn(s), time.Millisecond))
}

// warnLocked has OnJeopardy called, after the call that is under way for the session. Env.Mu is
// held.
func (hr *Manager) warnLocked(s *Session, until time.Time) {
	f := hr.cfg.OnJeopardy
	if f == nil {
		return
	}
	if s.warned {
		s.warnFor = until
		return
	}
	s.warned = true
	go func() {
		for goesOn := true; goesOn; until, goesOn = hr.nextWarning(s) {
			f(s, until)
		}
	}()
}

// nextWarning returns what became due while OnJeopardy was called, and is still true.
func (hr *Manager) nextWarning(s *Session) (until time.Time, ok bool) {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	until, s.warnFor = s.warnFor, time.Time{}
	s.warned = !until.IsZero() && s.troubled && s.state == sessionOpen
	return until, s.warned
}

// TrustsSessions reports whether any session can still be relied on.
func (hr *Manager) TrustsSessions() bool {
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	for _, s := range hr.sessions {
		if s.state == sessionOpen && hr.LeaseClock() < time.Duration(s.trusted.Load()) {
			return true
		}
	}
	return false
}
