package peer

import (
	"context"
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

const (
	minLinkBackoff = 20 * time.Millisecond
	maxLinkBackoff = 250 * time.Millisecond
)

// A Link is a connection to one replica that reconnects automatically. Its backoff is short enough that a restarted
// replica is contacted before it can start an election. Messages that cannot be sent are dropped. A Link is not safe
// for concurrent use.
type Link struct {
	t        *Transport
	replica  uint64
	route    Route
	conn     *Conn
	dial     *linkDial // the dial whose result has not been collected, or nil
	backoff  backoff.Exponential
	nextDial time.Time // earliest time for the next dial

	// backoffCtx is non-nil only if the last dial failed, and is then that dial's restartCtx. It is canceled when the
	// peer restarts, which ends the backoff early.
	backoffCtx context.Context
}

// A linkDial is a dial that runs in the background, so that it can outlast the time that Send waits for it.
type linkDial struct {
	addr       string
	restartCtx context.Context // canceled when the peer restarts after the dial began
	deadline   time.Time       // when Send stops waiting for this dial
	cancel     context.CancelFunc
	done       chan struct{}

	// The result is set before done is closed.
	conn  *Conn
	err   error
	ended time.Time
}

// A Route supplies the addresses of replicas.
type Route interface {
	// Address returns where to dial replica, or "".
	Address(replica uint64) string
	// Failed reports that replica could not be reached at addr, so that its next address is tried.
	Failed(replica uint64, addr string)
}

// Link returns a Link to replica. It connects on the first Send.
func (t *Transport) Link(replica uint64, route Route) *Link {
	return &Link{t: t, replica: replica, route: route, backoff: backoff.Exponential{Min: minLinkBackoff, Max: maxLinkBackoff}}
}

// Send sends or drops one message, and reports whether it was handed to the network. It does not retain payload.
func (l *Link) Send(ctx context.Context, kind Kind, payload []byte) bool {
	for range 2 { // the peer may have restarted since the last message
		if l.conn == nil && !l.connect(ctx) {
			return false
		}
		if l.conn.Send(kind, payload) == nil {
			return true
		}
		l.Close()
	}
	return false
}

// connect starts a dial if the backoff allows, and reports whether the link is connected. It waits only briefly,
// because messages pile up in the caller's queue while Send blocks. A replica that comes back online over a slow
// network would have to read all those stale messages first.
func (l *Link) connect(ctx context.Context) bool {
	if l.dial != nil && l.collect() {
		return true
	}
	if l.dial == nil {
		if time.Now().Before(l.nextDial) && !l.peerRestarted() {
			return false
		}
		l.startDial()
	}
	left := time.Until(l.dial.deadline)
	if left <= 0 {
		return false
	}
	wait := time.NewTimer(left)
	defer wait.Stop()
	select {
	case <-l.dial.done:
	case <-wait.C:
	case <-ctx.Done():
	}
	return l.collect()
}

// peerRestarted reports whether the peer has restarted and dialed this replica since the last dial failed.
func (l *Link) peerRestarted() bool {
	return l.backoffCtx != nil && l.backoffCtx.Err() != nil
}

func (l *Link) startDial() {
	t, lastDialFailed := l.t, l.backoffCtx != nil && !l.peerRestarted()
	ctx, cancel := context.WithCancel(t.ctx)
	d := &linkDial{addr: l.route.Address(l.replica), restartCtx: t.peerRestartContext(l.replica), cancel: cancel, done: make(chan struct{}),
		deadline: time.Now().Add(t.baseTimeoutTimes(3)/4 + t.cpuStarvationSlack())} // three round trips, each under a quarter of BaseTimeout
	l.dial = d
	dial := func() {
		defer close(d.done)
		defer cancel()
		if lastDialFailed { // abort on a restart, since the adaptive timeout may have grown long while the peer was down
			defer context.AfterFunc(d.restartCtx, cancel)()
		}
		d.conn, d.err = t.Dial(ctx, l.replica, d.addr)
		d.ended = time.Now()
	}
	if !t.spawn(dial) {
		dial() // the transport is closed, so this fails immediately
	}
}

// collect takes the result of the dial if it has ended, and reports whether there is a connection now.
func (l *Link) collect() bool {
	d := l.dial
	if !proc.IsClosed(d.done) {
		return false
	}
	l.dial = nil
	if d.err == nil {
		l.conn, l.backoffCtx = d.conn, nil
		l.backoff.Reset()
		l.nextDial = d.ended.Add(minLinkBackoff) // avoid a busy loop if every connection closes immediately
		return true
	}
	if l.backoffCtx = d.restartCtx; !errors.Is(d.err, context.Canceled) {
		l.route.Failed(l.replica, d.addr)
	}
	wait := l.backoff.Next()
	// A rejection gets a longer backoff, unless the peer only has an empty data directory and is about to become a
	// replica.
	if rejection := (*Rejection)(nil); errors.As(d.err, &rejection) && rejection.Code != CodeEmptyDirectory {
		wait = l.t.baseTimeoutTimes(rejectedBackoffFactor)
		if f := l.t.cfg.Faults; f != nil { // a test's fault injector may speed up the retry
			wait = f.Shorten(wait)
		}
	}
	l.nextDial = d.ended.Add(wait)
	l.t.cfg.Logger.Debug("cannot connect", "replica", l.replica, "err", d.err, "pause", wait)
	return false
}

// Close closes the current connection and cancels any dial. The next Send reconnects.
func (l *Link) Close() {
	if l.dial != nil {
		l.dial.cancel()
		<-l.dial.done
		l.collect()
	}
	if l.conn != nil {
		l.conn.Close()
		l.conn = nil
	}
}
