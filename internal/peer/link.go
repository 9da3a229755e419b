package peer

import (
	"context"
	"errors"
	"time"
)

const (
	minLinkPause = 20 * time.Millisecond
	maxLinkPause = 250 * time.Millisecond
	refusedPause = 3 * time.Second
)

// A Link is a lasting way to one replica: it connects again by itself, with
// pauses so short that a replica that comes back hears from the others before
// it could start an election. What it cannot send is lost. One goroutine may
// use it at a time.
type Link struct {
	t       *Transport
	replica uint64
	route   Route
	conn    *Conn
	pause   time.Duration
	next    time.Time
	failed  context.Context // ends when the replica is known to have restarted since the last dial failed; nil if that succeeded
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
	return &Link{t: t, replica: replica, route: route}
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

func (l *Link) connect(ctx context.Context) bool {
	if time.Now().Before(l.next) && (l.failed == nil || l.failed.Err() == nil) {
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	incarnation := l.t.incarnation(l.replica)
	if l.failed != nil && l.failed.Err() == nil { // the timeout may have grown long while the replica was down
		defer context.AfterFunc(incarnation, cancel)()
	}
	addr := l.route.Address(l.replica)
	conn, err := l.t.Dial(ctx, l.replica, addr)
	if err == nil {
		l.conn, l.pause, l.failed = conn, 0, nil
		l.next = time.Now().Add(minLinkPause) // it may end at once, again and again
		return true
	}
	if l.failed = incarnation; !errors.Is(err, context.Canceled) {
		l.route.Failed(l.replica, addr)
	}
	l.pause = min(max(2*l.pause, minLinkPause), maxLinkPause)
	wait := l.pause
	if refusal := (*Refusal)(nil); errors.As(err, &refusal) && refusal.Code != CodeEmpty { // which is about to start
		wait = min(refusedPause, l.t.cfg.Faults.MeetTime(l.t.cfg.Self.Election)) // shorter only in tests
	}
	l.next = time.Now().Add(wait)
	l.t.cfg.Logger.Debug("cannot connect", "replica", l.replica, "err", err, "pause", wait)
	return false
}

// Close ends the present connection; the next Send makes another.
func (l *Link) Close() {
	if l.conn != nil {
		l.conn.Close()
		l.conn = nil
	}
}
