package quorumlock

import (
	"context"

	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Session owns locks in this process. When it ends, by Close, with the process, or
// because it could not be renewed, all its locks are freed together. It is safe for
// concurrent use.
//
// The node renews its sessions by itself. Most programs use only the node's own session.
type Session session.Session

func (s *Session) impl() *session.Session { return (*session.Session)(s) }

// ID returns the session's id, as Describe and errors show it.
func (s *Session) ID() sessions.ID { return s.impl().ID() }

// Owner returns the name that others see.
func (s *Session) Owner() string { return s.impl().Owner() }

// Acquire is Node.Acquire on this session.
func (s *Session) Acquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return asHold(s.impl().Acquire(ctx, name, opts...))
}

// TryAcquire is Node.TryAcquire on this session.
func (s *Session) TryAcquire(ctx context.Context, name string, opts ...AcquireOption) (*Hold, error) {
	return asHold(s.impl().TryAcquire(ctx, name, opts...))
}

// AcquireAll is Node.AcquireAll on this session.
func (s *Session) AcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return asHold(s.impl().AcquireAll(ctx, names, opts...))
}

// TryAcquireAll is Node.TryAcquireAll on this session.
func (s *Session) TryAcquireAll(ctx context.Context, names []string, opts ...AcquireOption) (*Hold, error) {
	return asHold(s.impl().TryAcquireAll(ctx, names, opts...))
}

// Done returns a channel that is closed when the session ends.
func (s *Session) Done() <-chan struct{} { return s.impl().Done() }

// Err returns nil while the session lives, and then an error that says why it ended:
//
//   - ErrSessionClosed: Close was called, or it is the session of a fast hold and was idle
//     (see Hold.Session);
//   - ErrSessionExpired: it was not renewed in time. The error matches ErrNoQuorum too if
//     this process noticed that by its own clock;
//   - a *RevokedError, which matches ErrRevoked: an operator called Admin.ForceClose;
//   - ErrClosed: the node was closed; or the error that stopped the node, such as
//     ErrRemoved.
//
// It checks the clock itself, so it is right in a process that has just woken from a long
// stop, before any timer has run.
func (s *Session) Err() error { return s.impl().Err() }

// Close ends the session. It is over for this process at once and its holds are lost; Close
// returns when the cluster has freed its locks for the next waiters. If ctx ends first, or
// had ended before, Close continues in the background and returns an error matching ctx's
// error: see ErrNoQuorum. ctx may be the context of one of its holds. Close is idempotent.
func (s *Session) Close(ctx context.Context) error { return s.impl().Close(ctx) }
