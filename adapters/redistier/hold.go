package redistier

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/boottime"
	"github.com/quorumlock/quorumlock/internal/holdctx"
)

// A hold is one lock request and, once Redis grants it, the held lock. It implements Hold.
type hold struct {
	shard *shard
	name  string
	id    string        // unique request ID; Redis stores it in the wait queue, and in the lock's key once granted
	wake  chan struct{} // signaled when the waiting request should retry

	token       fencing.Token
	leaseExpiry atomic.Int64    // when this process must stop relying on the lock, by boottime.Now
	ctx         context.Context // canceled when the hold ends, with the reason as its cause
	cancel      context.CancelCauseFunc
	timer       *time.Timer // runs checkExpiry; guarded by shard.mu
	contexts    int         // how many contexts the holder has not canceled; guarded by shard.mu
}

func (h *hold) Name() string          { return h.name }
func (h *hold) Token() fencing.Token  { return h.token }
func (h *hold) Done() <-chan struct{} { return h.ctx.Done() }

func (h *hold) Err() error {
	if h.ctx.Err() == nil && h.leaseLeft() <= 0 {
		h.markLost(h.shard.expiryError())
	}
	return context.Cause(h.ctx)
}

func (h *hold) Remaining() time.Duration {
	if h.Err() != nil {
		return 0
	}
	return max(h.leaseLeft(), 0)
}

func (h *hold) leaseLeft() time.Duration { return time.Duration(h.leaseExpiry.Load()) - boottime.Now() }

func (h *hold) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, end := holdctx.With(parent, h)
	stop := context.AfterFunc(h.ctx, func() { end(context.Cause(h.ctx)) })
	h.countContexts(1)
	return ctx, sync.OnceFunc(func() {
		stop()
		end(context.Canceled)
		h.countContexts(-1)
	})
}

func (h *hold) Release(ctx context.Context) error {
	defer h.endUse()
	if err := h.Err(); errors.Is(err, quorumlock.ErrLost) {
		return err
	}
	wasActive := h.endLocally(quorumlock.ErrNotHeld)
	if ctx.Err() != nil { // still tell Redis, as for a deferred Release after ctx was canceled
		const releaseTimeout = quorumlock.DefaultElectionTimeout // as long as quorumlock's own Release waits by default
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
	}
	freed, err := h.sendRelease(ctx)
	if err != nil {
		h.releaseInBackground()
		return err
	}
	if wasActive && !freed {
		return h.lostError(errNotInRedis) // a false alarm if the script was resent after a lost reply
	}
	return nil
}

// errNotInRedis is the cause of a loss when the lock's key is missing or belongs to another holder.
var errNotInRedis = fmt.Errorf("%w: Redis no longer has it", quorumlock.ErrSessionExpired)

func (h *hold) lostError(cause error) error {
	return &quorumlock.LostError{Name: h.name, Token: h.token, Cause: cause, At: time.Now()}
}

func (h *hold) markLost(cause error) { h.endLocally(h.lostError(cause)) }

// endLocally ends the hold in this process, without contacting Redis. It reports whether the hold was still active. The
// first cause wins.
func (h *hold) endLocally(cause error) bool {
	h.shard.mu.Lock()
	defer h.shard.mu.Unlock()
	return h.endLocallyLocked(cause)
}

func (h *hold) endLocallyLocked(cause error) bool {
	_, wasActive := h.shard.holds[h]
	delete(h.shard.holds, h)
	h.timer.Stop()
	h.cancel(cause)
	return wasActive
}

// extendLease sets the local lease to 7/8 of the TTL from sent, the time at which the request was sent. Redis started
// its own lease no earlier than that. The remaining eighth allows for a local clock that is slower than that of Redis.
func (h *hold) extendLease(sent time.Duration) { h.leaseExpiry.Store(int64(sent + h.shard.TTL/8*7)) }

// activate turns a granted request into a held lock. It returns false if the local lease has already expired or the
// shard is closed.
func (h *hold) activate(res acquireResult) bool {
	h.token = res.token
	h.ctx, h.cancel = context.WithCancelCause(context.Background())
	h.extendLease(res.sent)
	left := h.leaseLeft()
	s := h.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || left <= 0 {
		return false
	}
	s.holds[h] = struct{}{}
	h.timer = time.AfterFunc(left, h.checkExpiry)
	return true
}

// checkExpiry runs when the timer fires. It ends the hold if the local lease has expired, and otherwise resets the
// timer.
func (h *hold) checkExpiry() {
	if h.Err() != nil {
		return
	}
	h.shard.mu.Lock()
	defer h.shard.mu.Unlock()
	if _, held := h.shard.holds[h]; held {
		h.timer.Reset(h.leaseLeft())
	}
}

// An acquireResult is the result of the acquire script.
type acquireResult struct {
	token           fencing.Token // 0 if the lock was not granted
	sent            time.Duration // when the request was sent, by boottime.Now
	holderLeaseLeft time.Duration // time until the current holder's lease may expire
	owner           string        // the current holder's Options.Owner
}

// heldError returns the error for a call that did not get the lock. It matches ErrHeld, and ctxErr if that is not nil.
func (r acquireResult) heldError(name string, ctxErr error) error {
	e := &multiError{fmt.Sprintf("redistier: %q is held by %q", name, r.owner), []error{quorumlock.ErrHeld}}
	if ctxErr != nil {
		e.text += ": " + ctxErr.Error()
		e.errs = append(e.errs, ctxErr)
	}
	return e
}

// A multiError matches several errors without including their text in its message.
type multiError struct {
	text string
	errs []error
}

func (e *multiError) Error() string   { return e.text }
func (e *multiError) Unwrap() []error { return e.errs }

// ownerOf extracts the owner from a request ID, which has the form "lockerID.sequence owner".
func ownerOf(id string) string {
	_, owner, _ := strings.Cut(id, " ")
	return owner
}
