package dashboard

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/typed"
)

const (
	minLease       = time.Second
	maxLease       = 10 * time.Minute
	maxWait        = time.Duration(math.MaxInt64)
	requestTimeout = 10 * time.Second // bounds reading a request body, or the first line of a hold request
)

// serveHold lets a client outside this process hold a lock for as long as its request lasts. Package api documents the
// protocol, and docs/design/clients.md explains why it is safe.
func (h *handler) serveHold(resp *responder) {
	resp.w.Header().Set("Connection", "close") // the request may end before its body does
	control := http.NewResponseController(resp.w)
	// net/http supports both calls, but middleware that wraps its ResponseWriter may not.
	if err := errors.Join(control.EnableFullDuplex(), control.SetReadDeadline(time.Now().Add(h.bodyTimeout))); err != nil {
		resp.writeError(&httpError{http.StatusNotImplemented, "The server does not support full-duplex requests: " + err.Error() + "."})
		return
	}
	lines := bufio.NewScanner(resp.r.Body)
	lines.Buffer(nil, maxBody) // limits the line length
	ctx, cancel := context.WithCancel(resp.r.Context())
	c := &holdConn{h: h, w: resp.w, control: control, lines: lines, messages: make(chan api.HoldMessage, 1)}
	defer c.stopReading(cancel)
	if err := h.authorizeHold(resp, c); err != nil {
		resp.writeError(err)
		return
	}
	// Limit the number of concurrent hold requests. There is no separate limit per client, so all share one key.
	const description, anyClient = "locks held or waited for through this dashboard", ""
	if err := h.holdLimiter.acquire(description, anyClient, h.opts.MaxHolds /* total */, h.opts.MaxHolds /* per client */); err != nil {
		resp.writeError(err)
		return
	}
	defer h.holdLimiter.release(anyClient)
	resp.w.Header().Set("Content-Type", api.HoldType)
	resp.w.Header().Set("X-Accel-Buffering", "no") // disables buffering in nginx
	c.serve(ctx)
}

// authorizeHold reads the client's request into c and validates it. As for every action, Options.Authorize is called
// last.
func (h *handler) authorizeHold(resp *responder, c *holdConn) error {
	if h.opts.Authorize == nil || h.opts.MaxHolds <= 0 {
		return &httpError{http.StatusForbidden, "Locking through this dashboard is not enabled: the application must set Authorize and MaxHolds in dashboard.Options."}
	}
	if err := h.crossOrigin.Check(resp.r); err != nil {
		return &httpError{http.StatusForbidden, "Cross-origin requests are not allowed."}
	}
	if mediaType(resp.r) != api.HoldType {
		return &httpError{http.StatusUnsupportedMediaType, "Content-Type must be " + api.HoldType + "."}
	}
	if !c.lines.Scan() {
		return badRequest("The first line cannot be read: %.256v.", c.lines.Err())
	}
	// The line may come from an editor or a shell, so typed.Text, a helper for text that a person typed, strips any
	// byte-order mark. Only the first line can have one.
	if err := json.Unmarshal(typed.Text(c.lines.Bytes()), &c.req); err != nil {
		return badRequest("The first line is not a valid request: %.256v.", err)
	}
	a := Action{Kind: TakeLock, Name: c.req.Name, Audit: quorumlock.Audit{By: c.req.By}}
	c.owner = c.req.By
	if h.opts.User != nil {
		a.By = h.opts.User(resp.r)
		c.owner = a.By + " (" + c.req.By + ")"
	}
	c.action = a
	c.lease = time.Duration(c.req.Lease) * time.Millisecond
	switch {
	case a.Name == "":
		return badRequest("name is required.")
	case strings.TrimSpace(a.By) == "":
		return badRequest("by is required: it is shown as the lock's owner.")
	case c.req.Lease < minLease.Milliseconds() || c.req.Lease > maxLease.Milliseconds(): // c.lease may have overflowed
		return badRequest("leaseMs must be %d to %d, not %d.", minLease.Milliseconds(), maxLease.Milliseconds(), c.req.Lease)
	case c.req.Wait < 0:
		return badRequest("waitMs is %d: must be positive, or 0 for no limit.", c.req.Wait)
	case c.req.Wait > maxWait.Milliseconds():
		return badRequest("waitMs is %d: must be at most %d, or 0 for no limit.", c.req.Wait, maxWait.Milliseconds())
	case c.req.Shared && c.req.Limit != 0:
		return badRequest("shared is set and limit is %d: a lock is shared or counted, not both.", c.req.Limit)
	case (c.req.Permits != 0) != (c.req.Limit != 0):
		return badRequest("permits is %d and limit is %d: a counted lock has both.", c.req.Permits, c.req.Limit)
	}
	if err := h.opts.Authorize(resp.r, a); err != nil {
		return &httpError{http.StatusForbidden, "Not allowed: " + err.Error()}
	}
	return nil
}

// A holdConn is the server side of one full-duplex "hold" request. It holds a lock on behalf of the remote client.
type holdConn struct {
	h       *handler
	w       http.ResponseWriter
	control *http.ResponseController
	lines   *bufio.Scanner
	req     api.HoldRequest
	action  Action
	owner   string        // shown as the owner of the client's session
	lease   time.Duration // how long the client may rely on each "held" response

	messages     chan api.HoldMessage // holds only the latest message; closed when readLoop exits
	readDone     chan struct{}        // closed when readLoop exits; nil if it was never started
	lastPing     uint64               // number of the latest ping received
	hold         *quorumlock.Hold     // nil until the lock is granted
	reportedHeld bool                 // "held" has been sent, so the client may depend on the lock
}

// stopReading interrupts readLoop and waits for it, so that the server can finish the request.
func (c *holdConn) stopReading(cancel func()) {
	cancel()
	_ = c.control.SetReadDeadline(time.Unix(1, 0))
	if c.readDone != nil {
		<-c.readDone
	}
}

// readLoop passes the client's messages to c.messages, keeping only the latest. It returns when the client releases the
// lock, is silent for half of c.lease, or disconnects.
func (c *holdConn) readLoop(ctx context.Context) {
	defer close(c.readDone)
	defer close(c.messages)
	for {
		// The order matters: stopReading cancels ctx before it sets the deadline, so ctx is checked after the deadline
		// is extended.
		_ = c.control.SetReadDeadline(time.Now().Add(c.lease / 2))
		if ctx.Err() != nil || !c.lines.Scan() {
			return
		}
		var m api.HoldMessage
		if json.Unmarshal(c.lines.Bytes(), &m) != nil {
			return
		}
		select {
		case <-c.messages: // discard the unread message
		default:
		}
		c.messages <- m
		if m.Release {
			return
		}
	}
}

// An acquireResult is the outcome of holdConn.acquire.
type acquireResult struct {
	session *quorumlock.Session
	hold    *quorumlock.Hold
	err     error
}

// acquire opens a session and acquires the lock. Each client gets its own session, so that it appears under its own
// name and can be closed separately. LockDelay keeps the lock unavailable for c.lease after the hold is lost.
// RemoteClient makes closing the session count as a loss, so only an explicit release avoids the delay.
func (c *holdConn) acquire(ctx context.Context) (res acquireResult) {
	if c.req.Wait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(c.req.Wait)*time.Millisecond)
		defer cancel()
	}
	if res.session, res.err = c.h.node.OpenSession(ctx, quorumlock.RemoteClient(), quorumlock.Owner(c.owner)); res.err != nil {
		return res
	}
	opts := []quorumlock.AcquireOption{quorumlock.LockDelay(c.lease)}
	if c.req.Shared {
		opts = append(opts, quorumlock.Shared())
	}
	if c.req.Limit != 0 {
		opts = append(opts, quorumlock.Limit(c.req.Limit), quorumlock.Permits(c.req.Permits))
	}
	acquire := res.session.Acquire
	if c.req.Try {
		acquire = res.session.TryAcquire
	}
	res.hold, res.err = acquire(ctx, c.req.Name, opts...)
	return res
}

// serve acquires the lock for the client and holds it until the client releases it or disconnects, or the lock is lost.
func (c *holdConn) serve(ctx context.Context) {
	if limit := door.Core(c.h.node).SessionManager().MaxRemoteLease(); limit > 0 && c.lease > limit {
		c.write(api.HoldAnswer{State: api.HoldRefused, MaxLease: limit.Milliseconds(), Error: fmt.Sprintf(
			"the lease is %v: must be at most %v with Options.Discover, since a new cluster waits only that long for old locks", c.lease, limit)})
		return
	}
	// The first response must precede readLoop. After "Expect: 100-continue", net/http writes no header while a read
	// waits, and the client sends nothing more until it has the header.
	c.write(api.HoldAnswer{State: api.HoldWaiting})
	c.readDone = make(chan struct{})
	go c.readLoop(ctx)
	acquireCtx, cancel := context.WithCancel(ctx)
	granted := make(chan acquireResult, 1)
	go func() {
		res := c.acquire(acquireCtx)
		c.h.logAction(c.action, res.err)
		granted <- res
	}()
	final := c.run(granted, cancel)
	if final.State != "" {
		c.write(final)
	}
}

// run handles pings, the result of the acquire and the loss of the lock. It returns the final response, which is empty
// if the client has disconnected.
func (c *holdConn) run(granted chan acquireResult, cancel func()) (final api.HoldAnswer) {
	var res acquireResult
	pending := granted
	var lost <-chan struct{}
	defer func() {
		cancel()
		if pending != nil {
			res = <-pending
		}
		c.closeSession(res)
	}()
	for {
		select {
		case m, ok := <-c.messages:
			switch {
			case !ok:
				return final
			case m.Release:
				return c.release()
			}
			c.lastPing = m.Ping
			final = c.replyToPing()
		case res = <-pending:
			pending = nil
			if res.err != nil {
				return refusalResponse(res.err)
			}
			c.hold, lost = res.hold, res.hold.Done()
			final = c.replyToPing()
		case <-lost:
			return api.HoldAnswer{State: api.HoldLost, Error: c.hold.Err().Error()}
		}
		if final.State != "" {
			return final
		}
	}
}

// refusalResponse returns the final response for a failed acquire. Its Held field means that someone else holds the
// lock, and Again means that a retry may succeed.
func refusalResponse(err error) api.HoldAnswer {
	retryable := false
	for _, transient := range []error{quorumlock.ErrNoQuorum, quorumlock.ErrClosed, quorumlock.ErrSessionExpired, quorumlock.ErrBusy, quorumlock.ErrQuota, context.DeadlineExceeded} {
		retryable = retryable || errors.Is(err, transient)
	}
	return api.HoldAnswer{State: api.HoldRefused, Held: errors.Is(err, quorumlock.ErrHeld), Again: retryable, Error: err.Error()}
}

// replyToPing responds to the latest ping. It reports "held" only after validating the hold with the cluster, so the
// response describes a moment after the ping arrived. If no quorum responds, it sends nothing. If the lock is lost, it
// returns the final response.
func (c *holdConn) replyToPing() (final api.HoldAnswer) {
	if c.hold == nil {
		c.write(api.HoldAnswer{State: api.HoldWaiting, Ping: c.lastPing})
		return final
	}
	if c.lastPing == 0 {
		return final // without a ping, the client has no start time for its lease
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.lease/4)
	defer cancel()
	switch err := c.hold.Validate(ctx); {
	case err == nil:
		c.reportedHeld = true
		c.write(api.HoldAnswer{State: api.HoldHeld, Ping: c.lastPing, Token: formatToken(c.hold.Token())})
	case !errors.Is(err, ctx.Err()) || c.hold.Err() != nil:
		return api.HoldAnswer{State: api.HoldLost, Error: err.Error()}
	}
	return final
}

// release releases the lock if it has been granted, and returns the final response. A pending acquire is canceled when
// run returns.
func (c *holdConn) release() api.HoldAnswer {
	if c.hold != nil {
		ctx, cancel := context.WithTimeout(context.Background(), actionTimeout)
		defer cancel()
		if err := c.hold.Release(ctx); err != nil {
			return api.HoldAnswer{State: api.HoldLost, Error: err.Error()}
		}
	}
	return api.HoldAnswer{State: api.HoldReleased}
}

// closeSession closes the client's session without waiting for a quorum. A hold that was reported to the client and not
// released ends as lost, so that the lock delay keeps others out while the client may still depend on the lock.
func (c *holdConn) closeSession(res acquireResult) {
	if res.session == nil {
		return
	}
	canceled, cancel := context.WithCancel(context.Background())
	cancel()
	if res.hold != nil && !c.reportedHeld {
		_ = res.hold.Release(canceled) // continues in the background, as does Close
	}
	_ = res.session.Close(canceled)
}

func (c *holdConn) write(a api.HoldAnswer) {
	body, err := json.Marshal(a)
	if err != nil {
		panic(err) // unreachable: only strings and numbers
	}
	// Write errors are ignored, because readLoop detects a disconnected client.
	_ = c.control.SetWriteDeadline(time.Now().Add(writeTimeout))
	_, _ = c.w.Write(append(body, '\n'))
	_ = c.control.Flush()
}
