package session

import (
	"errors"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// Guarantees records how long the locks of an instance must stay unavailable after their holds have ended, since a
// newly founded cluster may have no other source for that. Only a lost hold and a hold with MinHold have a record. See
// docs/design/discovery-takeover.md, "What a new cluster takes over".
//
// Manager.Mu guards the fields. In any other manager the pointer is nil, and the unexported methods do nothing.
type Guarantees struct {
	manager  *Manager
	minGrace time.Duration
	byHold   map[*lockRequest]*guarantee
	ended    []Guarantee // reported, and not yet returned by TakeEnded
	wake     chan struct{}
}

// A Guarantee says that no cluster may grant the locks of one hold for some time.
type Guarantee struct {
	Seq   uint64   // identifies the hold within the process
	Names []string // all in one Raft group
	For   time.Duration
}

// A guarantee is the record of one hold. Its times are readings of Manager.LeaseClock.
type guarantee struct {
	minHoldEnd time.Duration
	useEnd     time.Duration // until when the holder of a lost hold may use it; 0 unless it is lost
	delay      time.Duration // the lock delay, which follows useEnd
	abandoned  bool          // the instance has given up the cluster that granted the hold
	reported   bool          // a later cluster may have a lock delay for it
	timer      *clock.Timer
}

func (g *guarantee) end() time.Duration { return max(g.minHoldEnd, g.useEnd+g.delay) }

// TrackGuarantees must be called before the first session is opened. minGrace is the shortest grace period of a new
// cluster: a guarantee that ends within it needs no record.
func (m *RemoteManager) TrackGuarantees(minGrace time.Duration) *Guarantees {
	m.guarantees = &Guarantees{
		manager: m.Manager, minGrace: minGrace, wake: make(chan struct{}, 1), byHold: make(map[*lockRequest]*guarantee),
	}
	return m.guarantees
}

// Report returns the guarantees that outlast a grace period that begins now, each with the time by which it does. The
// sessions must have ended. The times allow for a cluster whose clock is faster than this process's.
func (t *Guarantees) Report(grace time.Duration) (all []Guarantee) {
	t.manager.Mu.Lock()
	defer t.manager.Mu.Unlock()
	now := t.manager.LeaseClock()
	for lr, g := range t.byHold {
		drift := max(g.useEnd-now, 0) / 7 // as between sessions.Trust and sessions.Lease
		if left := max(g.minHoldEnd, g.useEnd+drift+g.delay) - now - grace; left > 0 {
			g.reported = true
			all = append(all, Guarantee{Seq: lr.seq, Names: lr.names(), For: left})
		}
	}
	return all
}

// Ended returns a channel that is signaled when TakeEnded has something to return.
func (t *Guarantees) Ended() <-chan struct{} { return t.wake }

// TakeEnded returns the reported guarantees that have ended since the last call.
func (t *Guarantees) TakeEnded() (ended []Guarantee) {
	t.manager.Mu.Lock()
	defer t.manager.Mu.Unlock()
	ended, t.ended = t.ended, nil
	return ended
}

// ReleaseAll counts every lost hold as released unless it is in use, for a shutdown.
func (t *Guarantees) ReleaseAll() {
	t.manager.Mu.Lock()
	defer t.manager.Mu.Unlock()
	for lr := range t.byHold {
		if !lr.isInUseLocked() {
			t.recordReleaseLocked(lr)
		}
	}
}

// recordMinHoldLocked is called at the grant, which this process sees after the cluster has made it.
func (t *Guarantees) recordMinHoldLocked(lr *lockRequest, minHold time.Duration) {
	if t != nil && minHold > t.minGrace {
		t.byHold[lr] = &guarantee{minHoldEnd: t.manager.LeaseClock() + minHold}
		t.scheduleLocked(lr)
	}
}

// recordLossLocked is called when a hold ends without a release. A lock set is recorded by its parts.
func (t *Guarantees) recordLossLocked(lr *lockRequest, cause error) {
	if t == nil || lr.lockSetParts() != nil {
		return
	}
	now, d := t.manager.LeaseClock(), lr.details.Load()
	useEnd, delay := now, time.Duration(0)
	if d != nil {
		delay = d.Delay
	}
	switch {
	case errors.Is(cause, errClientForgotten), t.manager.ErrLocked() != nil: // the holder may rely on what Remaining has promised
		useEnd = time.Duration(lr.session.leaseExpiry.Load())
		if d != nil && d.maxHoldDeadline != 0 {
			useEnd = min(useEnd, d.maxHoldDeadline)
		}
		if useEnd = max(useEnd, now); useEnd > now && lr.session.cause == errClientForgotten {
			lr.keepLocked()
			lr.session.expireAfterLocked(time.Duration(lr.session.leaseExpiry.Load()) - now)
		}
	case isCleanEnd(cause) && !errors.Is(cause, errs.ErrMaxHold) && (delay == 0 || !lr.session.holderIsRemote):
		return // closing the session has released the lock: see endCommand
	}
	g := t.byHold[lr]
	if g == nil {
		if useEnd+delay-now <= DiscountDrift(t.minGrace) {
			return
		}
		g = new(guarantee)
		t.byHold[lr] = g
	}
	g.useEnd, g.delay = useEnd, delay
	t.scheduleLocked(lr)
}

// recordReleaseLocked is called when the holder lets go of a lost hold. The lock delay still follows, as it does in a
// running cluster.
func (t *Guarantees) recordReleaseLocked(lr *lockRequest) {
	if t == nil {
		return
	}
	if g := t.byHold[lr]; g != nil {
		g.useEnd = min(g.useEnd, t.manager.LeaseClock())
		t.scheduleLocked(lr)
	}
}

// recordCloseLocked is like recordReleaseLocked for all holds of a session that are not in use.
func (t *Guarantees) recordCloseLocked(s *Session) {
	if t == nil || s.cause != errClientForgotten {
		return
	}
	for lr := range t.byHold {
		if lr.session.Session == s && !lr.isInUseLocked() {
			t.recordReleaseLocked(lr)
		}
	}
}

// recordRemovalLocked is called when the cluster no longer has a lost hold. A running cluster has then ended its MinHold.
func (t *Guarantees) recordRemovalLocked(lr *lockRequest) {
	if t == nil {
		return
	}
	if g := t.byHold[lr]; g != nil && g.useEnd != 0 && !g.abandoned {
		g.minHoldEnd = 0
		t.scheduleLocked(lr)
	}
}

// recordRevocationLocked is called when an operator has ended a released hold, which the cluster had kept for its MinHold.
func (t *Guarantees) recordRevocationLocked(seq uint64) {
	if t == nil {
		return
	}
	for lr, g := range t.byHold {
		if lr.seq == seq {
			g.minHoldEnd = 0
			t.scheduleLocked(lr)
		}
	}
}

// recordFreedLocked is called when the cluster has freed a lock without a delay. That can follow a loss, if the release
// arrives before the cluster's MaxHold ends.
func (t *Guarantees) recordFreedLocked(lr *lockRequest) {
	if t == nil {
		return
	}
	if g := t.byHold[lr]; g != nil && errors.Is(lr.recordedEndErr(), errs.ErrMaxHold) {
		g.delay = 0
		t.scheduleLocked(lr)
	}
}

// recordAbandonedLocked is called when the instance has given up its cluster.
func (t *Guarantees) recordAbandonedLocked() {
	if t != nil {
		for _, g := range t.byHold {
			g.abandoned = true
		}
	}
}

// scheduleLocked drops the record of a hold once its guarantee has ended.
func (t *Guarantees) scheduleLocked(lr *lockRequest) {
	m, g := t.manager, t.byHold[lr]
	if g == nil {
		return
	}
	if g.timer != nil {
		g.timer.Stop()
	}
	switch left := g.end() - m.LeaseClock(); {
	case left <= 0:
		delete(t.byHold, lr)
		if g.reported {
			t.ended = append(t.ended, Guarantee{Seq: lr.seq, Names: lr.names()})
			proc.Signal(t.wake)
		}
	case m.ErrLocked() == nil:
		g.timer = m.Clock.AfterFunc(max(left, time.Millisecond), func() {
			m.Mu.Lock()
			defer m.Mu.Unlock()
			t.scheduleLocked(lr)
		})
	}
}

// stopTimersLocked is called once the manager has stopped.
func (t *Guarantees) stopTimersLocked() {
	if t != nil {
		for lr := range t.byHold {
			t.scheduleLocked(lr)
		}
	}
}
