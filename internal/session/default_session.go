package session

import (
	"cmp"
	"context"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A pendingOpen is an attempt to open the default session, shared by all callers that wait for it.
type pendingOpen struct {
	done chan struct{}
	s    *Session
	err  error
}

// ensureDefaultSession returns the node's default session. It opens the session on first use, and again after it was
// lost.
func (m *Manager) ensureDefaultSession(ctx context.Context) (*Session, error) {
	if s := m.defaultSession.Load(); s != nil && s.Err() == nil {
		return s, nil
	}
	// Concurrent callers share the attempt, so it must not depend on any caller's ctx.
	o := m.openDefaultSession()
	select {
	case <-o.done:
		if o.err != nil {
			return nil, cmp.Or(m.Err(), o.err)
		}
		return o.s, nil
	case <-ctx.Done():
		return nil, m.NoResponseError(ctx.Err())
	}
}

// PublishOwner opens the default session in the background. Only a session tells the cluster a process's owner name.
func (m *Manager) PublishOwner() { m.openDefaultSession() }

// openDefaultSession starts to open the default session, unless an attempt is in progress or has succeeded since the
// caller checked. A second session would be unreferenced and renewed forever.
func (m *Manager) openDefaultSession() *pendingOpen {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	if s := m.defaultSession.Load(); s != nil {
		if m.maybeExpireLocked(s); s.state != sessionEnded {
			return &pendingOpen{done: proc.Closed, s: s}
		}
	}
	switch {
	case m.ErrLocked() != nil:
		return &pendingOpen{done: proc.Closed, err: m.ErrLocked()}
	case m.defaultOpening != nil:
		return m.defaultOpening
	case m.pipelineDefaultOpen:
		s, err := m.startSessionLocked(m.SessionDefaults())
		m.defaultSession.Store(s)
		return &pendingOpen{done: proc.Closed, s: s, err: err}
	}
	o := &pendingOpen{done: make(chan struct{})}
	m.defaultOpening = o
	m.Goroutines.Go(func() {
		defer close(o.done)
		o.s, o.err = m.OpenSessionWith(m.Ctx, m.SessionDefaults())
		m.Mu.Lock()
		defer m.Mu.Unlock()
		m.defaultOpening = nil
		if o.err == nil {
			m.defaultSession.Store(o.s)
		}
	})
	return o
}

// HasSession reports whether s, or the default session if s is nil, exists and has not ended, so that an acquire need
// not open a session first.
func (m *Manager) HasSession(s *Session) bool {
	s = cmp.Or(s, m.defaultSession.Load())
	return s != nil && !proc.IsClosed(s.done)
}
