package peer

import (
	"context"
	"errors"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
)

const (
	minLinkPause = 20 * time.Millisecond
	maxLinkPause = 250 * time.Millisecond
)

// A Link is a lasting way to one replica: it connects again by itself, with
// pauses so short that a replica that comes back hears from the others before
// it could start an election. What it cannot send is lost. One goroutine may
// use it at a time.
type Link struct {
	t          *Transport
	replica    uint64
	route      Route
	conn       *Conn
	dial       *linkDial // whose result was not collected yet
	backoff    backoff.Exponential
	next       time.Time
	backoffCtx context.Context // canceled when the replica restarts after a failed dial; nil if the last dial succeeded
}

// A linkDial runs in the background, so that it can take longer than messages wait for it.
type linkDial struct {
	addr         string
	untilRestart context.Context // canceled when the replica restarts after the dial began
	deadline     time.Time       // of the messages that wait for it
	cancel       context.CancelFunc
	done         chan struct{}

	conn  *Conn
	err   error
	ended time.Time
}

// A Route knows where replicas may be dialled.
type Route interface {
	// Address returns where to dial replica, or "".
	Address(replica uint64) string
	// Failed says that replica was not found at addr, so that another of its
	// addresses is tried next.
	Failed(replica uint64, addr string)
}

// Link returns a way to replica.
func (t *Transport) Link(replica uint64, route Route) *Link {
	return &Link{t: t, replica: replica, route: route, backoff: backoff.Exponential{Min: minLinkPause, Max: maxLinkPause}}
}

// Send sends one message or loses it, and reports whether it was handed to the
// network. It does not keep payload.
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

// ReadsCompact reports whether the present connection leads to a replica that reads Raft messages in their compact encoding.
// Releases up to 0652077 do not.
func (l *Link) ReadsCompact() bool { return l.conn != nil && l.conn.compact }

// RoundTrip is Transport.RoundTrip for the link's replica.
func (l *Link) RoundTrip() time.Duration { return l.t.RoundTrip(l.replica) }

// connect waits only briefly for a dial. The sender's queue would fill meanwhile, and a replica that returns over a slow
// path would have to read all those stale messages first.
func (l *Link) connect(ctx context.Context) bool {
	if l.dial != nil && l.collect() {
		return true
	}
	if l.dial == nil {
		if time.Now().Before(l.next) && !l.restarted() {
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

// restarted reports whether another start of the replica has greeted since the last dial failed.
func (l *Link) restarted() bool { return l.backoffCtx != nil && l.backoffCtx.Err() != nil }

func (l *Link) startDial() {
	t, failing := l.t, l.backoffCtx != nil && !l.restarted()
	ctx, cancel := context.WithCancel(t.ctx)
	d := &linkDial{addr: l.route.Address(l.replica), untilRestart: t.untilRestart(l.replica), cancel: cancel, done: make(chan struct{}),
		deadline: time.Now().Add(t.base(3)/4 + t.allowance())} // three of the longest round trips
	l.dial = d
	dial := func() {
		defer close(d.done)
		defer cancel()
		if failing { // the timeout may have grown long while the replica was down
			defer context.AfterFunc(d.untilRestart, cancel)()
		}
		d.conn, d.err = t.Dial(ctx, l.replica, d.addr)
		d.ended = time.Now()
	}
	if !t.spawn(dial) {
		dial() // which fails at once
	}
}

// collect takes the result of the dial if it has ended, and reports whether there is a connection now.
func (l *Link) collect() bool {
	d := l.dial
	select {
	case <-d.done:
		l.dial = nil
	default:
		return false
	}
	if d.err == nil {
		l.conn, l.backoffCtx = d.conn, nil
		l.backoff.Reset()
		l.next = d.ended.Add(minLinkPause) // it may end at once, again and again
		return true
	}
	if l.backoffCtx = d.untilRestart; !errors.Is(d.err, context.Canceled) {
		l.route.Failed(l.replica, d.addr)
	}
	wait := l.backoff.Next()
	if refusal := (*Refusal)(nil); errors.As(d.err, &refusal) && refusal.Code != CodeEmpty { // which is about to start
		wait = l.t.base(refusedPause)
		if f := l.t.cfg.Faults; f != nil {
			wait = f.Shorten(wait)
		}
	}
	l.next = d.ended.Add(wait)
	l.t.cfg.Logger.Debug("cannot connect", "replica", l.replica, "err", d.err, "pause", wait)
	return false
}

// Close ends the present connection; the next Send makes another.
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
