package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

// A handshake says how to make a link: the client dials, sends a hello, and verifies the server's welcome.
type handshake struct {
	dial     link.Dial                                  // also updates Conn.hello
	verify   func(link.Stream, *protocol.Welcome) error // must call Conn.checkWelcome
	schedule schedule
	outage   string // why the previous link ended, if its replica had no quorum
}

// An established link has completed its handshake.
type established struct {
	stream  link.Stream
	welcome protocol.Welcome
}

// connect tries one replica after the other until a handshake succeeds.
func (u *Conn) connect(ctx context.Context, h handshake) (established, error) {
	// A missing quorum explains more than the failures of the next attempts, which go to the missing replicas.
	var cause error
	keepCauseUntil := 0
	if h.outage != "" {
		cause, keepCauseUntil = outageRefusal(h.outage), assumedAddresses
	}
	timeouts, warned := 0, false
	retry := backoff.Exponential{Min: backoff.DefaultMin, Max: 4 * backoff.DefaultMax}
	for attempts := 0; ; attempts++ {
		l, err := u.attempt(ctx, h, h.schedule.timeout(attempts, timeouts))
		if err == nil || h.schedule.isFatal(err) {
			return l, err
		}
		if errors.Is(err, context.DeadlineExceeded) {
			timeouts++
			u.scheduling.Probe()
		}
		missing, noQuorum := errors.AsType[outageRefusal](err)
		if noQuorum {
			cause, keepCauseUntil = err, attempts+assumedAddresses
			timeouts = 0 // this replica has answered in time, so the silent ones are faulty and not far away
			h.schedule.reportOutage(string(missing))
		} else if attempts >= keepCauseUntil {
			if cause == nil || ctx.Err() == nil { // an attempt that ctx has ended explains nothing
				cause = err
			}
			if attempts > 0 {
				h.schedule.reportOutage(fmt.Sprintf("no replica answers this client: %v", cause))
			}
		}
		delay := retry.Next()
		if !warned && 2*delay >= retry.Max { // the first attempts may meet a restart
			warned = true
			u.log.Warn("no replica accepts this client yet: trying again", "err", cause)
		}
		// All clients of a replica that stops reconnect at once, hence the jitter.
		timer := time.NewTimer(u.jitter.Around(h.schedule.delay(delay, attempts, noQuorum)))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return established{}, errs.WithContext(fmt.Errorf("%w: %w", errs.ErrNoQuorum, cause), ctx.Err())
		}
	}
}

// attempt dials once and runs the handshake.
func (u *Conn) attempt(ctx context.Context, h handshake, timeout time.Duration) (l established, err error) {
	begun := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	u.hello.Attempt++
	if l.stream, err = h.dial(ctx); err != nil {
		if ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
			err = errors.Join(err, ctx.Err())
		}
		return l, err
	}
	stop := context.AfterFunc(ctx, l.stream.Close)
	if l.welcome, err = u.exchange(l.stream); err == nil {
		err = h.verify(l.stream, &l.welcome)
	}
	if err == nil {
		u.hello.Client, u.hello.FirstBatch = l.welcome.Client.Replica, l.welcome.FirstBatch
	}
	if !stop() {
		err = errors.Join(err, ctx.Err())
	}
	if err != nil {
		l.stream.Close()
		return l, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.replica, u.greeted = l.welcome.Replica, time.Since(begun)
	return l, nil
}

// exchange sends the hello and returns the welcome. In between, the server may ask whether the client is still waiting.
func (u *Conn) exchange(stream link.Stream) (w protocol.Welcome, err error) {
	if err := stream.Send(protocol.JSONFrame(protocol.FrameHello, u.hello)); err != nil {
		return w, err
	}
	frame, err := stream.Receive()
	if err == nil && len(frame) > 0 && frame[0] == protocol.FrameConfirm {
		if err = stream.Send([]byte{protocol.FrameConfirm}); err == nil {
			frame, err = stream.Receive()
		}
	}
	switch {
	case err != nil:
		return w, err
	case len(frame) == 0 || frame[0] != protocol.FrameWelcome:
		return w, fmt.Errorf("%w: no welcome", protocol.ErrMalformed)
	}
	return w, protocol.ReadJSON(frame, &w)
}

// redial is the dial step of a reconnect. It adds checksums of the sessions to the hello, so that a server with the same
// state can omit the snapshot.
func (u *Conn) redial(ctx context.Context, dial link.Dial) (link.Stream, error) {
	stream, err := dial(ctx)
	if u.hello.Digests = nil; err == nil && !u.moved {
		for _, g := range u.manager.Groups() {
			u.hello.Digests = append(u.hello.Digests, g.Checksum())
		}
	}
	return stream, err
}

// checkWelcome returns an error if the server has rejected the client, or if its welcome is unusable.
func (u *Conn) checkWelcome(w *protocol.Welcome) error {
	switch err := w.Rejection.Err(); {
	case err != nil:
		return err
	case w.TakenOver:
		return errs.ErrTakenOver
	case w.RejectReason != "":
		if missing, ok := strings.CutPrefix(w.RejectReason, errs.ErrNoQuorum.Error()+": "); ok {
			return outageRefusal(missing)
		}
		return errors.New(w.RejectReason)
	case w.Groups < 1 || w.Groups > limits.MaxGroups:
		return fmt.Errorf("%w: a welcome with %d groups, must be 1 to %d", protocol.ErrMalformed, w.Groups, limits.MaxGroups)
	case u.hello.ResumeNonce != 0 && w.FirstBatch == 0:
		return errNoIdentity
	}
	return nil
}

// checkNotBehind rejects a replica that has not yet applied the start of the client's current incarnation. If the client
// went back to its previous number and then forward again, it would number its batches from 1 a second time, and the
// cluster would discard them as duplicates.
func (u *Conn) checkNotBehind(w *protocol.Welcome) error {
	if !u.moved && w.Client.Replica < u.manager.ID().Replica {
		return errBehind
	}
	return nil
}

// An outageRefusal is the rejection by a replica that has no quorum. It says which replicas are missing.
type outageRefusal string

func (r outageRefusal) Error() string { return string(r) }

var (
	errMoved  = errors.New("quorumlock: replica is of another cluster than before")
	errBehind = errors.New("quorumlock: replica knows only a former incarnation of this client")

	// errNoIdentity makes a resumable client skip a replica of an older version. That replica would not start a new
	// incarnation, but would show the locks of the previous one, which may still be using them.
	errNoIdentity = fmt.Errorf("%w: replica is of an older version, which knows no identities: upgrade it", errs.ErrFormat)
)
