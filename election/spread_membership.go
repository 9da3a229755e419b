package election

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/spread"
)

// A membership keeps this process a member of a spread: it holds the shared lock, and publishes the member's report there.
//
// The member has a session of its own. So the locks of that session are exactly the member's keys, whatever else the
// process locks under the same prefix.
type membership struct {
	*spreadCall
	onYield       func(name string, request quorumlock.Audit) // gets the requests to yield a lock of the session
	report        atomic.Pointer[string]
	reportChanged chan struct{}
	current       atomic.Pointer[quorumlock.Session] // the last session, which may have ended
	rejoinedAt    atomic.Pointer[time.Time]          // when a session last replaced one that was lost
}

func newMembership(call *spreadCall, onYield func(string, quorumlock.Audit)) *membership {
	return &membership{spreadCall: call, onYield: onYield, reportChanged: make(chan struct{}, 1)}
}

func (m *membership) lockName() string { return m.prefix + spread.LockSuffix }

// session returns the member's session, or nil while it has none.
func (m *membership) session() *quorumlock.Session {
	if s := m.current.Load(); s != nil && s.Err() == nil {
		return s
	}
	return nil
}

// lastWithoutSession returns the last time at which the member lacked a session after a loss, or the zero time.
func (m *membership) lastWithoutSession() time.Time {
	if m.current.Load() != nil && m.session() == nil {
		return time.Now()
	}
	return *cmp.Or(m.rejoinedAt.Load(), new(time.Time))
}

// publish sets the report, which run sends in the background.
func (m *membership) publish(report string) {
	m.report.Store(&report)
	proc.Signal(m.reportChanged)
}

// run joins the spread once there is a report, and joins again after each loss. It returns when ctx ends, or with an error
// that a retry cannot fix.
func (m *membership) run(ctx context.Context) error {
	m.closeResumedSessions(ctx)
	select {
	case <-m.reportChanged:
	case <-ctx.Done():
		return ctx.Err()
	}
	delays := backoff.Exponential{Min: minBackoff, Max: defaultMaxBackoff}
	for {
		start := time.Now()
		err := m.joinAndStay(ctx)
		if ctx.Err() != nil || !quorumlock.Retryable(err) {
			return err
		}
		m.log.Warn("not a member of the spread, joining again", "err", err)
		m.wake()
		if err := sleep(ctx, nextDelay(&delays, true /* failed */, time.Since(start))); err != nil {
			return err
		}
	}
}

// closeResumedSessions frees the keys that a client with an identity has taken over from its former process. No function
// runs for those keys.
func (m *membership) closeResumedSessions(ctx context.Context) {
	for _, hold := range m.node.Resumed() {
		if hold.Name() == m.lockName() {
			_ = hold.Session().Close(ctx) // after an error, the close continues in the background
		}
	}
}

// joinAndStay holds the shared lock until it is lost, and returns why.
func (m *membership) joinAndStay(ctx context.Context) (err error) {
	session := m.session()
	if session == nil {
		if session, err = m.node.OpenSession(ctx, m.setOptions); err != nil {
			return err
		}
		if m.current.Load() != nil {
			m.rejoinedAt.Store(new(time.Now()))
		}
		m.current.Store(session)
		m.wake()
	}
	published := *m.report.Load()
	hold, err := session.Acquire(ctx, m.lockName(), quorumlock.Shared(), quorumlock.Value(published))
	if err != nil {
		return err
	}
	// With a context from Hold.Context, Shutdown would take the membership for work, and wait for its release.
	held, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-hold.Done():
			cancel(hold.Err())
		case <-held.Done():
		}
	}()
	m.sendReports(held, hold, published)
	return cmp.Or(context.Cause(held), hold.Err())
}

func (m *membership) setOptions(o *session.SessionOptions) { o.OnYield = m.onYield }

// sendReports publishes each new report until ctx or the hold ends.
func (m *membership) sendReports(ctx context.Context, hold *quorumlock.Hold, published string) {
	delays := backoff.Exponential{Min: minBackoff, Max: defaultMaxBackoff}
	for ctx.Err() == nil && hold.Err() == nil {
		report := *m.report.Load()
		if report == published {
			select {
			case <-m.reportChanged:
			case <-ctx.Done():
			}
			continue
		}
		err := hold.SetValue(ctx, report)
		if err == nil {
			published = report
			delays.Reset()
		} else if ctx.Err() == nil && hold.Err() == nil {
			m.log.Warn("cannot tell the other members of the spread about this process", "err", err)
			published = "" // the value may or may not have changed
			_ = sleep(ctx, delays.Next())
		}
	}
}

// leave closes the session, which frees every lock that is left. It must be called only after all functions have returned.
func (m *membership) leave(ctx context.Context) {
	session := m.session()
	if session == nil {
		return
	}
	detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	detached, stop := door.Core(m.node).WithQuorum(detached) // do not wait once the quorum is lost
	defer stop()
	m.log.Info("left the spread", "release", session.Close(detached))
}
