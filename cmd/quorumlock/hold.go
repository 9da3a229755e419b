package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/boottime"
)

// A holdConn is a full-duplex HTTP request through which a dashboard (the HTTP API of a replica) holds a lock on behalf
// of "quorumlock run". Both directions carry one JSON message per line.
type holdConn struct {
	responses chan api.HoldAnswer  // closed when the connection ends
	err       error                // why the connection ended; valid once responses is closed
	outbox    chan api.HoldMessage // holds only the latest unsent message, so send never blocks
	cancel    context.CancelFunc
	done      chan struct{} // closed when readLoop has exited
}

var errConnLost = errors.New("the connection to the dashboard was lost")

// dialHold requests a lock through one dashboard. It returns once the dashboard has accepted the request, without
// waiting for the grant.
func (dc *dashboardClient) dialHold(ctx context.Context, u *url.URL, req api.HoldRequest) (*holdConn, error) {
	ctx, cancel := context.WithCancel(ctx)
	body, pw := io.Pipe()
	context.AfterFunc(ctx, func() { _ = pw.CloseWithError(errConnLost) }) // unblocks the transport's read of the body
	timer := time.AfterFunc(dc.timeout, cancel)
	go func() { _ = json.NewEncoder(pw).Encode(req) }() // fails if the dashboard rejects the request without reading it
	resp, err := dc.send(ctx, http.MethodPost, u, "hold", nil /* query */, api.HoldType /* contentType */, body)
	inTime := timer.Stop()
	if err == nil && !inTime {
		_ = resp.Body.Close()
		err = context.Canceled
	}
	if err != nil {
		cancel()
		if !inTime {
			err = fmt.Errorf("%s: no answer in %v. If a proxy buffers requests to the dashboard, use the replica's own address: %w", u.Redacted(), dc.timeout, err)
		}
		return nil, err
	}
	conn := &holdConn{responses: make(chan api.HoldAnswer), outbox: make(chan api.HoldMessage, 1), cancel: cancel, done: make(chan struct{})}
	go conn.writeLoop(ctx, pw)
	go conn.readLoop(ctx, resp.Body)
	return conn, nil
}

// writeLoop sends the messages from outbox until the connection is closed.
func (c *holdConn) writeLoop(ctx context.Context, w *io.PipeWriter) {
	e := json.NewEncoder(w)
	for {
		select {
		case m := <-c.outbox:
			if e.Encode(m) != nil {
				return // readLoop reports the broken connection
			}
		case <-ctx.Done():
			return
		}
	}
}

func (c *holdConn) readLoop(ctx context.Context, r io.ReadCloser) {
	defer close(c.done)
	defer close(c.responses)
	defer func() { _ = r.Close() }()
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		var resp api.HoldAnswer
		if c.err = json.Unmarshal(lines.Bytes(), &resp); c.err != nil {
			return
		}
		select {
		case c.responses <- resp:
		case <-ctx.Done():
			return
		}
	}
	c.err = cmp.Or(lines.Err(), errConnLost)
}

// send queues a message without blocking. It replaces any message that has not been sent yet.
func (c *holdConn) send(m api.HoldMessage) {
	select {
	case <-c.outbox:
	default:
	}
	c.outbox <- m
}

func (c *holdConn) close() {
	c.cancel()
	<-c.done
}

// A lease tracks how long this process may assume that it holds the lock. When the dashboard confirms the hold in
// response to a ping, the lease runs from the time that ping was sent. All times are readings of boottime.Now(), a
// monotonic clock that on Linux keeps running during suspension.
type lease struct {
	length         time.Duration            // how long each confirmation is valid
	grace          time.Duration            // time between SIGTERM and SIGKILL to the child, the command that runs under the lock
	lastPing       uint64                   // sequence number of the latest ping
	lastPingAt     time.Duration            // when the latest ping was sent
	lastResponseAt time.Duration            // when the dashboard last responded
	sentAt         map[uint64]time.Duration // send time of each ping, until a later ping gets a response
	confirmedAt    time.Duration            // send time of the latest ping that confirmed the hold
}

// reset starts an unconfirmed lease for a new connection. It discards the previous connection's pings and confirmation.
func (l *lease) reset() {
	*l = lease{length: l.length, grace: l.grace, sentAt: make(map[uint64]time.Duration), lastResponseAt: boottime.Now()}
}

// nextPing returns the next ping. It records the time before the ping is sent, so the lease is never overestimated.
func (l *lease) nextPing() api.HoldMessage {
	l.lastPing++
	l.lastPingAt = boottime.Now()
	l.sentAt[l.lastPing] = l.lastPingAt
	return api.HoldMessage{Ping: l.lastPing}
}

// pingDue reports whether to send another ping. Ten are sent per lease.
func (l *lease) pingDue() bool { return boottime.Now() >= l.lastPingAt+l.length/10 }

// ackPing records a response to a ping, forgets earlier pings, and returns the time at which the ping was sent. The
// latest ping may get two responses: one while waiting, and one when the lock is granted.
func (l *lease) ackPing(ping uint64) (sentAt time.Duration, ok bool) {
	l.lastResponseAt = boottime.Now()
	sentAt, ok = l.sentAt[ping]
	for n := range l.sentAt {
		if n < ping {
			delete(l.sentAt, n)
		}
	}
	return sentAt, ok
}

// sigkillDeadline returns the time at which the child must be killed. The remaining quarter of the lease allows for
// clock drift and for the time that the OS needs to kill the process.
func (l *lease) sigkillDeadline() time.Duration { return l.confirmedAt + l.length*3/4 }

// sigtermDeadline returns the time at which the child gets SIGTERM.
func (l *lease) sigtermDeadline() time.Duration { return l.sigkillDeadline() - l.grace }
