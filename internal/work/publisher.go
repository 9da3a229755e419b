package work

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// A publisher writes at most maxWrites values, and then pauses for roundPause. A value that changes several times in a pause is
// written once.
const (
	maxWrites  = 500
	roundPause = time.Second
)

// repairInterval is how often a publisher writes again what the cluster has refused, or an operator has force-released.
const repairInterval = time.Minute

// A Publisher keeps the values of one process in the cluster. It has a session and a goroutine only while there are any.
type Publisher struct {
	manager  *session.Manager
	wake     chan struct{}
	opening  chan struct{} // a mutex for opening the session, for which a caller can stop waiting
	warnOnce sync.Once

	mu        sync.Mutex
	session   *session.Session
	values    map[*Value]struct{} // those that are not empty
	changed   []*Value            // in the order of their first change
	isRunning bool
}

// NewPublisher returns the publisher of a node.
func NewPublisher(m *session.Manager) *Publisher {
	return &Publisher{manager: m, wake: make(chan struct{}, 1), opening: make(chan struct{}, 1), values: make(map[*Value]struct{})}
}

// A Value is one hold of a shared lock. It is safe for concurrent use.
type Value struct {
	publisher *Publisher
	lock      string
	onRequest func(locktype.Audit)
	writing   chan struct{} // a mutex like opening

	// The publisher's mutex guards these.
	wanted, written string
	hold            *session.Hold
	isQueued        bool
}

// NewValue returns an empty value for a lock. onRequest, unless it is nil, gets the requests to yield that lock.
func (p *Publisher) NewValue(lock string, onRequest func(locktype.Audit)) *Value {
	return &Value{publisher: p, lock: lock, onRequest: onRequest, writing: make(chan struct{}, 1)}
}

// Set publishes a text in the background. An empty text releases the lock.
func (v *Value) Set(text string) {
	p := v.publisher
	p.mu.Lock()
	defer p.mu.Unlock()
	if text == v.wanted {
		return
	}
	v.wanted = text
	if text == "" {
		delete(p.values, v)
		v.releaseLocked()
	} else {
		p.values[v] = struct{}{}
		p.enqueueLocked(v)
	}
	if !p.isRunning {
		p.isRunning = p.manager.Go(p.run)
	}
	proc.Signal(p.wake)
}

// Flush writes the text of the last Set without waiting for its turn. After a failure, the publisher tries again.
func (v *Value) Flush(ctx context.Context) {
	if s, err := v.publisher.openSession(ctx); err == nil {
		_ = v.write(ctx, s)
	}
}

func (v *Value) releaseLocked() {
	if v.hold != nil {
		_ = v.hold.ReleaseNoWait() // an error says that the lock is gone already
	}
	v.hold, v.written = nil, ""
}

// write brings the lock up to date.
func (v *Value) write(ctx context.Context, s *session.Session) (err error) {
	select {
	case v.writing <- struct{}{}:
		defer func() { <-v.writing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	p := v.publisher
	p.mu.Lock()
	if v.hold != nil && v.hold.Err() != nil {
		v.releaseLocked()
	}
	text, hold, isCurrent := v.wanted, v.hold, v.wanted == v.written
	p.mu.Unlock()
	switch {
	case isCurrent || text == "":
		return nil
	case hold != nil:
		err = hold.SetValue(ctx, text)
	default:
		hold, err = v.acquire(ctx, s, text)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	v.hold, v.written = hold, text
	if err != nil {
		v.written = "" // the value may or may not have changed
	}
	if v.wanted == "" {
		v.releaseLocked()
	}
	return err
}

// acquire bypasses the node's route, so that the lock appears in none of the application's traces.
func (v *Value) acquire(ctx context.Context, s *session.Session, text string) (*session.Hold, error) {
	m := v.publisher.manager
	args, err := m.CheckAcquire(ctx, []string{v.lock}, []session.AcquireOption{func(o *session.AcquireOptions) {
		o.SetMode(queue.Shared)
		o.Value = text
	}})
	if err != nil {
		return nil, err
	}
	hold, _, err := m.Acquire(ctx, s, args, false /* wait */)
	return hold, err
}

func (p *Publisher) enqueueLocked(v *Value) {
	if !v.isQueued {
		v.isQueued = true
		p.changed = append(p.changed, v)
	}
}

// run writes the changed values until none is left, or the node stops.
func (p *Publisher) run() {
	m := p.manager
	for repairAt := m.Uptime() + repairInterval; m.Ctx.Err() == nil; {
		if m.Uptime() >= repairAt {
			p.enqueueMissing()
			repairAt = m.Uptime() + repairInterval
		}
		round, sessionEnded, isDone := p.nextRound()
		switch {
		case isDone:
			return
		case len(round) > 0:
			p.writeRound(round)
			p.pause()
		default:
			m.Sleep(repairAt-m.Uptime(), p.wake, sessionEnded)
		}
	}
}

func (p *Publisher) enqueueMissing() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for v := range p.values {
		if v.written != v.wanted || v.hold.Err() != nil {
			p.enqueueLocked(v)
		}
	}
}

// pause separates two rounds. It does not delay the end of the session.
func (p *Publisher) pause() {
	m := p.manager
	for end := m.Uptime() + roundPause; m.Uptime() < end && m.Sleep(end-m.Uptime(), p.wake); {
		p.mu.Lock()
		p.closeIfEmptyLocked()
		p.mu.Unlock()
	}
}

func (p *Publisher) closeIfEmptyLocked() (isEmpty bool) {
	if len(p.values) == 0 && p.session != nil {
		p.session.End(errs.ErrSessionClosed)
		p.session = nil
	}
	return len(p.values) == 0
}

// nextRound returns the values to write now. If there is no value at all, run must end.
func (p *Publisher) nextRound() (round []*Value, sessionEnded <-chan struct{}, isDone bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropEndedSessionLocked()
	for len(p.changed) > 0 && len(round) < maxWrites {
		v := p.changed[0]
		p.changed = p.changed[1:]
		v.isQueued = false
		if v.wanted != "" {
			round = append(round, v)
		}
	}
	if p.closeIfEmptyLocked() {
		p.changed, p.isRunning = nil, false
		return nil, nil, true
	}
	if p.session != nil {
		sessionEnded = p.session.Done()
	}
	return round, sessionEnded, false
}

// dropEndedSessionLocked has all values written again if their session has ended.
func (p *Publisher) dropEndedSessionLocked() {
	if p.session == nil || p.session.Err() == nil {
		return
	}
	p.session = nil
	for v := range p.values {
		p.enqueueLocked(v)
	}
}

func (p *Publisher) writeRound(round []*Value) {
	ctx := p.manager.Ctx
	s, openErr := p.openSession(ctx)
	var writes sync.WaitGroup
	for _, v := range round {
		if openErr != nil {
			p.retryUnlessRefused(v, openErr)
		} else {
			writes.Go(func() { p.retryUnlessRefused(v, v.write(ctx, s)) })
		}
	}
	writes.Wait()
}

// retryUnlessRefused leaves a value that the cluster refuses to the next repair. The work goes on without it.
func (p *Publisher) retryUnlessRefused(v *Value, err error) {
	switch {
	case err == nil, errors.Is(err, errs.ErrClosed):
	case errors.Is(err, errs.ErrDenied), errors.Is(err, errs.ErrQuota), errors.Is(err, errs.ErrInvalid),
		errors.Is(err, errs.ErrHeld), errors.Is(err, errs.ErrMode):
		p.warnOnce.Do(func() {
			p.manager.Log.Warn("cannot publish the state of a singleton, a key or a job, so the dashboard does not show it", "lock", v.lock, "err", err)
		})
	default:
		p.mu.Lock()
		defer p.mu.Unlock()
		p.enqueueLocked(v)
	}
}

// openSession returns the publisher's session, and opens it if there is none.
func (p *Publisher) openSession(ctx context.Context) (*session.Session, error) {
	select {
	case p.opening <- struct{}{}:
		defer func() { <-p.opening }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	p.mu.Lock()
	p.dropEndedSessionLocked()
	s := p.session
	p.mu.Unlock()
	if s != nil {
		return s, nil
	}
	options := p.manager.SessionDefaults()
	options.IsInternal, options.OnYield = true, p.deliver
	s, err := p.manager.OpenSessionWith(ctx, options)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.session = s
	p.closeIfEmptyLocked() // the last value may have gone meanwhile, and run with it
	proc.Signal(p.wake)
	return s, nil
}

// deliver passes a request to the values of its lock.
func (p *Publisher) deliver(lock string, request locktype.Audit) {
	p.mu.Lock()
	var receivers []*Value
	for v := range p.values {
		if v.lock == lock && v.onRequest != nil {
			receivers = append(receivers, v)
		}
	}
	p.mu.Unlock()
	for _, v := range receivers {
		v.onRequest(request)
	}
}

// CloseResumed closes the session that a client with an identity has taken over from its former process's publisher.
func CloseResumed(holds []*session.Hold) {
	for _, h := range holds {
		if IsLock(h.Name()) {
			h.Session().End(errs.ErrSessionClosed)
		}
	}
}
