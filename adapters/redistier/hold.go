package redistier

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/boottime"
	"github.com/quorumlock/quorumlock/internal/holdctx"
)

// A hold is a lock that is held, or a claim to it.
type hold struct {
	shard *shard
	name  string
	id    string        // unique: what Redis has as the lock's value, or in its queue
	wake  chan struct{} // has one when the claim should ask again

	token fencing.Token
	until atomic.Int64 // when trust ends, by boottime
	ctx   context.Context
	end   context.CancelCauseFunc
	timer *time.Timer // guarded by shard.mu
}

func (h *hold) Name() string          { return h.name }
func (h *hold) Token() fencing.Token  { return h.token }
func (h *hold) Done() <-chan struct{} { return h.ctx.Done() }

func (h *hold) Err() error {
	if h.ctx.Err() == nil && h.left() <= 0 {
		h.lose(h.shard.expired())
	}
	return context.Cause(h.ctx)
}

func (h *hold) Remaining() time.Duration {
	if h.Err() != nil {
		return 0
	}
	return max(h.left(), 0)
}

func (h *hold) left() time.Duration { return time.Duration(h.until.Load()) - boottime.Now() }

func (h *hold) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, end := holdctx.With(parent, h)
	stop := context.AfterFunc(h.ctx, func() { end(context.Cause(h.ctx)) })
	return ctx, func() {
		stop()
		end(context.Canceled)
	}
}

func (h *hold) Release(ctx context.Context) error {
	if err := h.Err(); errors.Is(err, quorumlock.ErrLost) {
		return err
	}
	first := h.over(quorumlock.ErrNotHeld)
	if ctx.Err() != nil { // a deferred release after a cancellation
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), quorumlock.DefaultElectionTimeout)
		defer cancel()
	}
	freed, err := h.free(ctx)
	if err != nil {
		h.abandon()
		return err
	}
	if first && !freed {
		return h.lost(errGone) // or the script ran twice, since its first answer was lost
	}
	return nil
}

// errGone is why a lock is lost that Redis no longer has, or has given to another.
var errGone = fmt.Errorf("%w: Redis no longer has it", quorumlock.ErrSessionExpired)

func (h *hold) lost(cause error) error {
	return &quorumlock.LostError{Name: h.name, Token: h.token, Cause: cause, At: time.Now()}
}

func (h *hold) lose(cause error) { h.over(h.lost(cause)) }

// over ends the hold for this process. It reports whether it had not ended before: the first
// cause stays.
func (h *hold) over(cause error) bool {
	s := h.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	_, held := s.holds[h]
	delete(s.holds, h)
	h.timer.Stop()
	h.end(cause)
	return held
}

// trust lets the holder rely on a lease that Redis began at sent or later.
func (h *hold) trust(sent time.Duration) { h.until.Store(int64(sent + h.shard.TTL/8*7)) }

// begin makes a hold of a claim that was granted, unless its time is over already.
func (h *hold) begin(a answer) bool {
	h.token = a.token
	h.ctx, h.end = context.WithCancelCause(context.Background())
	h.trust(a.sent)
	left := h.left()
	s := h.shard
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || left <= 0 {
		return false
	}
	s.holds[h] = struct{}{}
	h.timer = time.AfterFunc(left, h.watch)
	return true
}

// watch closes Done when the time is over.
func (h *hold) watch() {
	if h.Err() != nil {
		return
	}
	h.shard.mu.Lock()
	defer h.shard.mu.Unlock()
	if _, held := h.shard.holds[h]; held {
		h.timer.Reset(h.left())
	}
}

// An answer is what Redis says to a claim.
type answer struct {
	token fencing.Token // 0 if the lock was not granted
	sent  time.Duration // when it was asked, by boottime
	left  time.Duration // after which the present holder's lease may be over
	owner string        // of the present holder
}

// refusal is the error of a call that did not get the lock.
func (a answer) refusal(name string, ctxErr error) error {
	e := &failure{fmt.Sprintf("redistier: %q is held by %q", name, a.owner), []error{quorumlock.ErrHeld}}
	if ctxErr != nil {
		e.text += ": " + ctxErr.Error()
		e.is = append(e.is, ctxErr)
	}
	return e
}

// A failure matches errors that its text need not repeat.
type failure struct {
	text string
	is   []error
}

func (e *failure) Error() string   { return e.text }
func (e *failure) Unwrap() []error { return e.is }

// ownerOf returns who made the claim with an id.
func ownerOf(id string) string {
	_, owner, _ := strings.Cut(id, " ")
	return owner
}
