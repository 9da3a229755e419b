package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/boottime"
)

// A shutdownState tracks the termination of the child after the lock is lost.
type shutdownState struct {
	cause   error         // why the lock is, or may be, lost; nil while it is held
	started bool          // termination of the child has started
	killAt  time.Duration // when to send SIGKILL, as a reading of boottime.Now()
}

// supervise renews the lease and forwards signals until the child exits. A replica holds the lock on this process's
// behalf, through the HTTP API of its dashboard. supervise terminates the child if the lock is lost: the dashboard
// reports the loss, the connection breaks, or no confirmation arrives in time. The child is then killed before the lock
// can be granted to anyone else.
func (r *runner) supervise(c *child) (code int, err error) {
	var shutdown shutdownState
	responses := r.conn.responses
	for {
		select {
		case resp, ok := <-responses:
			switch {
			case !ok:
				responses, shutdown.cause = nil, r.conn.err
			case resp.State == api.HoldLost:
				responses, shutdown.cause = nil, errors.New(truncate(resp.Error))
			case resp.State == api.HoldHeld:
				if pingSentAt, isKnownPing := r.lease.ackPing(resp.Ping); isKnownPing {
					r.lease.confirmedAt = max(pingSentAt, r.lease.confirmedAt)
				}
			}
		case <-r.ticker.C:
			if shutdown.cause == nil && r.lease.pingDue() {
				r.conn.send(r.lease.nextPing())
			}
		case s := <-r.signals:
			r.logf("forwarding %v", s)
			c.signal(s)
		case <-c.done:
			c.restoreTerminal()
			if shutdown.started {
				c.kill() // kill any processes left in its group
				return exitLost, fmt.Errorf("the lock %q was lost, and the command ended: %w", r.req.Name, shutdown.cause)
			}
			r.release()
			return c.exitCode(), nil
		}
		r.enforceLease(&shutdown, c)
	}
}

// enforceLease sends SIGTERM to the child once the lock is lost or the lease is about to expire, and SIGKILL after the
// grace period.
func (r *runner) enforceLease(shutdown *shutdownState, c *child) {
	now := boottime.Now() // unlike a timer, this clock keeps running during suspension
	if shutdown.cause == nil && now >= r.lease.sigtermDeadline() {
		shutdown.cause = fmt.Errorf("no answer in the last %v", (now - r.lease.confirmedAt).Round(time.Millisecond))
	}
	switch {
	case shutdown.cause == nil:
	case !shutdown.started:
		shutdown.started, shutdown.killAt = true, min(now+r.lease.grace, r.lease.sigkillDeadline())
		r.logf("the lock %q is lost: %v", r.req.Name, shutdown.cause)
		if now < shutdown.killAt {
			c.terminate()
			break
		}
		fallthrough // no grace period is left, as after a long suspension
	case now >= shutdown.killAt:
		c.kill()
	}
}
