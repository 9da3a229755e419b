package session

import (
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A deferredEnd holds back the command that ends a session in the cluster, after the session has ended in this process.
// The command would free locks whose holders may still work. The session is renewed meanwhile. There are two cases:
//
//   - The program has closed the session, or shut its node down, while holds were in use: see clean_stop.go.
//   - An instance has given up its cluster. The founding may fail and that cluster go on, and the command would then free
//     the locks before the time that Remaining has promised.
//
// Manager.Mu guards the fields.
type deferredEnd struct {
	kept  map[*lockRequest]struct{} // the lost holds that the command waits for
	timer *clock.Timer              // sends the command even so; nil if there is no limit
	over  chan struct{}             // closed when the command no longer waits
}

// keepLocked makes the end of its session wait for a lost hold.
func (lr *lockRequest) keepLocked() {
	s := lr.session.Session
	if s.deferredEnd == nil {
		s.deferredEnd = &deferredEnd{kept: make(map[*lockRequest]struct{}), over: make(chan struct{})}
	}
	s.deferredEnd.kept[lr] = struct{}{}
}

// expireAfterLocked limits the time for which the end of s waits. The first limit stays.
func (s *Session) expireAfterLocked(limit time.Duration) {
	if m, d := s.manager, s.deferredEnd; d != nil && d.timer == nil {
		d.timer = m.Clock.AfterFunc(limit, func() {
			m.Mu.Lock()
			defer m.Mu.Unlock()
			s.completeEndLocked(errs.ErrSessionExpired) // the holders have not finished, so their lock delays apply
		})
	}
}

// cancelExpiryLocked undoes expireAfterLocked.
func (s *Session) cancelExpiryLocked() {
	if d := s.deferredEnd; d != nil && d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
}

// endUseLocked records that the holder of a lost hold has finished with it.
func (lr *lockRequest) endUseLocked() {
	for _, p := range lr.lockSetParts() {
		p.endUseLocked()
	}
	if lr.notifier != nil {
		lr.notifier.contexts = nil
	}
	s := lr.session.Session
	s.manager.guarantees.recordReleaseLocked(lr)
	if !lr.isKeptLocked() {
		return
	}
	if delete(s.deferredEnd.kept, lr); len(s.deferredEnd.kept) == 0 {
		s.completeEndLocked(s.cause)
	} else {
		lr.releaseEarlyLocked()
	}
}

func (lr *lockRequest) isKeptLocked() (isKept bool) {
	if d := lr.session.deferredEnd; d != nil {
		_, isKept = d.kept[lr]
	}
	return isKept
}

// releaseEarlyLocked frees the lock of a lost hold while the end of its session waits for other holds. It does that only
// if the end would free the lock in the same way.
func (lr *lockRequest) releaseEarlyLocked() {
	s, d := lr.session.Session, lr.details.Load()
	needsDelay := !isCleanEnd(s.cause) || s.holderIsRemote && d != nil && d.Delay > 0 // a release skips the lock delay
	if lr.state() == requestLost && !needsDelay && !s.awaitingTakeover {
		lr.setState(requestReleasing)
		lr.enqueueOpLocked(wire.Release)
	}
}

// completeEndLocked proposes the end of s, if that was deferred.
func (s *Session) completeEndLocked(cause error) {
	d := s.deferredEnd
	if d == nil {
		return
	}
	s.cancelExpiryLocked()
	s.deferredEnd = nil
	close(d.over)
	if s.manager.ErrLocked() == nil && !s.awaitingTakeover {
		s.manager.proposeEndLocked(s, cause)
	}
}
