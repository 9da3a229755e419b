package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
)

// A handshake describes how to establish a link to a server: the client dials, sends a hello, and verifies the server's
// welcome.
type handshake struct {
	dial   link.Dial                                  // may also fill in fields of Conn.hello for this attempt
	verify func(link.Stream, *protocol.Welcome) error // must call Conn.checkWelcome
	policy retryPolicy

	previousLinkOutage string // the "no quorum" message that the replica of the previous link (connection) sent, if any
	unreachableText    string // describes an outage in which no attempt gets a response; "" for a first link
}

// An establishedLink is a link that has completed its handshake.
type establishedLink struct {
	stream  link.Stream
	welcome protocol.Welcome
}

// connect tries the replicas in turn until a handshake succeeds, an error is fatal or ctx is done.
func (c *Conn) connect(ctx context.Context, h handshake) (establishedLink, error) {
	// After a replica has reported that it has no quorum, keep that as the cause for about one round over the
	// addresses. The next attempts are likely to dial the very replicas that are missing, and fail with less
	// informative errors.
	var cause error
	keepCauseUntil := 0
	if h.previousLinkOutage != "" {
		cause, keepCauseUntil = noQuorumRejection(h.previousLinkOutage), assumedAddressCount
	}
	reportOutage := func(summary string) {
		if h.unreachableText != "" { // for a first link, the caller gets the cause in its error
			_ = c.manager.SetOutage(session.NewOutage(summary))
		}
	}
	timeouts, warned := 0, false
	hasSkippedBackoff := false
	retry := backoff.Exponential{Min: backoff.DefaultMin, Max: 4 * backoff.DefaultMax}
	for attempts := 0; ; attempts++ {
		l, err := c.attemptUntilReplica(ctx, h, h.policy.timeout(attempts, timeouts))
		if err == nil || h.policy.isFatal(err) {
			return l, err
		}
		if errors.Is(err, context.DeadlineExceeded) {
			timeouts++
			c.scheduling.Probe() // measure this process's scheduling delay, which may have caused the timeout
		}
		rejection, noQuorum := errors.AsType[noQuorumRejection](err)
		if noQuorum {
			cause, keepCauseUntil = err, attempts+assumedAddressCount
			// Repeated timeouts make the policy allow more time, in case the network is slow. This replica responded in
			// time, so the network is fast enough, and the count starts again.
			timeouts = 0
			reportOutage(string(rejection))
		} else if attempts >= keepCauseUntil {
			if cause == nil || ctx.Err() == nil { // an attempt that ctx cut short reveals no cause
				cause = err
			}
			if attempts > 0 {
				reportOutage(fmt.Sprintf("%s: %v", h.unreachableText, cause))
			}
		}
		delay := retry.Next()
		if !warned && 2*delay >= retry.Max { // stay quiet at first, since the replica may only be restarting
			warned = true
			c.log.Log(ctx, c.levelOfFailedConnect(), "no replica accepts this client yet: trying again", "err", cause)
		}
		if errors.Is(err, errClusterChanged) && !hasSkippedBackoff { // the new cluster, or a slot's new owner, has just responded
			hasSkippedBackoff = true
			continue
		}
		// All clients of a replica that stops reconnect at once, hence the jitter.
		select {
		case <-time.After(c.jitter.Around(h.policy.delay(delay, attempts, noQuorum))):
		case <-c.retryNow:
		case <-ctx.Done():
			return establishedLink{}, errs.WithContext(fmt.Errorf("%w: %w", errs.ErrNoQuorum, cause), ctx.Err())
		}
	}
}

// attemptUntilReplica repeats attempt without a pause while it reaches instances that host no replica. Most of a large
// deployment are such, and a backoff after each would outlast the client's lease.
func (c *Conn) attemptUntilReplica(ctx context.Context, h handshake, timeout time.Duration) (l establishedLink, err error) {
	const maxAttempts = 16
	for range maxAttempts {
		if l, err = c.attempt(ctx, h, timeout); !errors.As(err, new(*link.NoReplicaError)) || ctx.Err() != nil {
			break
		}
	}
	return l, err
}

// attempt dials once and runs the handshake.
func (c *Conn) attempt(ctx context.Context, h handshake, timeout time.Duration) (l establishedLink, err error) {
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c.hello.Attempt++
	if l.stream, err = h.dial(ctx); err != nil {
		return l, withContextError(ctx, err)
	}
	stop := context.AfterFunc(ctx, l.stream.Close)
	if l.welcome, err = c.exchangeHello(l.stream); err == nil {
		err = h.verify(l.stream, &l.welcome)
	}
	if err == nil {
		// The next hello repeats the client's number and FirstBatch. For a resumable client, FirstBatch is the sequence
		// number of this process's first batch of commands.
		clientNumber := l.welcome.Client.Replica // a client's ID has its number in place of a replica ID
		c.hello.Client, c.hello.FirstBatch = clientNumber, l.welcome.FirstBatch
	}
	if !stop() {
		err = withContextError(ctx, err)
	}
	if err != nil {
		l.stream.Close()
		return l, err
	}
	c.recordHandshake(l.welcome.Replica, time.Since(start))
	return l, nil
}

func (c *Conn) recordHandshake(replica uint64, took time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replica, c.handshakeTime = replica, took
}

// withContextError makes the result of an attempt match the error of ctx, if that has ended. err may be nil.
func withContextError(ctx context.Context, err error) error {
	switch ctxErr := ctx.Err(); {
	case err == nil:
		return ctxErr
	case ctxErr == nil || errors.Is(err, ctxErr):
		return err
	default:
		return errs.WithContext(err, ctxErr)
	}
}

// exchangeHello sends the hello and returns the welcome. In between, the server may ask the client to confirm that it
// is still waiting.
func (c *Conn) exchangeHello(stream link.Stream) (w protocol.Welcome, err error) {
	if err := stream.Send(protocol.JSONFrame(protocol.FrameHello, c.hello)); err != nil {
		return w, err
	}
	frame, err := stream.Receive()
	if err == nil && len(frame) > 0 && frame[0] == protocol.FrameConfirmHello {
		if err = stream.Send([]byte{protocol.FrameConfirmHello}); err == nil {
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

// redial is the dial step of a reconnect. It adds checksums of the sessions to the hello, so that a server with the
// same state can omit the snapshot of this client's state. It adds none if the server is known to have lost the
// sessions.
func (c *Conn) redial(ctx context.Context, dial link.Dial) (link.Stream, error) {
	stream, err := dial(ctx)
	if c.hello.Digests = nil; err == nil && !c.sessionsLost {
		for _, g := range c.manager.Groups() {
			c.hello.Digests = append(c.hello.Digests, g.Digest())
		}
	}
	return stream, err
}

// checkWelcome returns an error if the server has rejected the client, or if its welcome is unusable.
func (c *Conn) checkWelcome(w *protocol.Welcome) error {
	switch err := w.Rejection.Err(); {
	case err != nil:
		return err
	case w.TakenOver:
		return errs.ErrTakenOver
	case w.RejectReason != "":
		if summary, ok := strings.CutPrefix(w.RejectReason, errs.ErrNoQuorum.Error()+": "); ok {
			return noQuorumRejection(summary)
		}
		return errors.New(w.RejectReason)
	case w.Groups < 1 || w.Groups > limits.MaxGroups:
		return fmt.Errorf("%w: a welcome with %d groups, must be 1 to %d", protocol.ErrMalformed, w.Groups, limits.MaxGroups)
	case c.hello.ResumeNonce != 0 && w.FirstBatch == 0: // only a replica that can resume clients sets FirstBatch
		return errCannotResume
	}
	return nil
}

// checkKnowsIncarnation rejects a lagging replica that has not yet applied the client's latest registration. Each
// registration starts an incarnation with a higher client number, and the lagging replica's welcome still has the old
// number. The client restarts its count of command batches whenever its number changes. If it accepted the old number
// and later got the current one back, the cluster would discard its batches as duplicates.
func (c *Conn) checkKnowsIncarnation(w *protocol.Welcome) error {
	if numberInWelcome := w.Client.Replica; !c.sessionsLost && numberInWelcome < c.manager.ID().Replica {
		return errBehind
	}
	return nil
}

// A noQuorumRejection is the error for a replica that rejects the client because it has no quorum. Its text names the
// missing replicas.
type noQuorumRejection string

func (r noQuorumRejection) Error() string { return string(r) }

var (
	errClusterChanged = errors.New("quorumlock: replica belongs to another cluster than the previous one did")
	errBehind         = errors.New("quorumlock: replica knows only a former incarnation of this client")

	// errCannotResume makes a resumable client skip a replica of an older version. Such a client has a stored identity,
	// with which it takes over the sessions of an earlier process. The older replica would not start a new incarnation.
	// It would report the earlier process's locks to this process as its own, while the earlier process may still be
	// using them.
	errCannotResume = fmt.Errorf("%w: replica is of an older version, which cannot resume a client that has an identity: upgrade it", errs.ErrFormat)
)

// levelOfFailedConnect returns Warn only while the client is being opened. Afterwards its health log reports an outage.
func (c *Conn) levelOfFailedConnect() slog.Level {
	if c.manager == nil {
		return slog.LevelWarn
	}
	return slog.LevelDebug
}
