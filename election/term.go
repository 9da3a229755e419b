package election

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/holdctx"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Term is the time during which a replica leads an election by holding its lock. It is unrelated to Raft terms. A
// Term is safe for concurrent use.
type Term struct {
	node         *quorumlock.Node
	hold         *quorumlock.Hold
	ctx          context.Context         // canceled when the term ends
	cancel       context.CancelCauseFunc // ends the term locally, without releasing the lock
	managedByRun bool                    // Run releases the lock once the function passed to it has returned

	// defaultValue is the value that the lock was requested with, or "" if the program has chosen one.
	defaultValue string
	// progress counts the units of Progress. The terms of a key share it, so this term began at progressBefore.
	progress       *atomic.Uint64
	progressBefore uint64

	transferTarget atomic.Pointer[sessions.ID] // the candidate chosen by HandOver, or nil
	childCancels   sync.Map                    // its keys are the *context.CancelCauseFunc of the contexts that Context returned
}

// newTerm returns a term that ends when the hold or campaignCtx does. cancel must cancel campaignCtx.
func newTerm(node *quorumlock.Node, hold *quorumlock.Hold, campaignCtx context.Context, cancel context.CancelCauseFunc) *Term {
	// The cancel function is not needed: the hold is always released eventually, which frees the context.
	ctx, _ := hold.Context(campaignCtx)
	return &Term{node: node, hold: hold, ctx: ctx, cancel: cancel, progress: new(atomic.Uint64)}
}

// Campaign waits in the queue for the leadership, and returns when this replica leads. The caller must eventually call
// Resign, also if the term has ended: Node.Shutdown ends the term, and then waits for that call.
//
// If ctx ends first, the replica leaves the queue and holds nothing. ctx bounds only the campaign, not the term. Errors
// are those of quorumlock.Node.Acquire, and ErrInvalid for a name that begins with quorumlock.FastPrefix.
func Campaign(ctx context.Context, node *quorumlock.Node, name string, opts ...Option) (*Term, error) {
	if err := checkReplicated(name); err != nil {
		return nil, err
	}
	c := newConfig(opts)
	hold, err := node.Acquire(ctx, name, quorumlock.Value(c.value))
	if err != nil {
		return nil, err
	}
	campaignCtx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	return newTerm(node, hold, campaignCtx, cancel), nil
}

// checkReplicated rejects the name of a fast lock, which is lost with the one replica that has granted it.
func checkReplicated(name string) error {
	if strings.HasPrefix(name, quorumlock.FastPrefix) {
		return check.Invalid("name", check.Quote(name), fmt.Sprintf("must not begin with %q: an election is replicated", quorumlock.FastPrefix))
	}
	return nil
}

// Name returns the name of the election, which is also the name of its lock.
func (t *Term) Name() string { return t.hold.Name() }

// Token returns the term's fencing token, which is larger than that of every earlier term.
// It protects a store from a former leader that does not know yet that it lost the
// leadership.
func (t *Term) Token() fencing.Token { return t.hold.Token() }

// Session returns the ID of the session that holds the lock. Observers see it in the Session field of the Leader and
// Candidate structs.
func (t *Term) Session() sessions.ID { return t.hold.Session().ID() }

// Done returns a channel that is closed when the term ends. If the process was suspended, the channel is closed soon
// after it resumes, whereas Err reports the end immediately.
func (t *Term) Done() <-chan struct{} { return t.ctx.Done() }

// Err returns nil while this replica leads. Afterward it returns why the term ended: a *quorumlock.LostError,
// ErrResigned, ErrUnhealthy, or the cause of the ctx passed to Run. The term's context checks the lease against the
// clock on each call, so Err is accurate even in a process that has just resumed from a suspension.
func (t *Term) Err() error {
	if t.ctx.Err() == nil {
		return nil
	}
	return context.Cause(t.ctx)
}

// Context returns a copy of parent that is canceled when the term ends, with context.Cause reporting why. Call cancel
// when the context is no longer needed. The function passed to Run already receives such a context. If parent is nil,
// the returned context is already canceled, with cause quorumlock.ErrInvalid.
func (t *Term) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	if parent == nil {
		return t.hold.Context(parent) // returns a context canceled with ErrInvalid
	}
	// The chain of contexts is parent, intermediate, ctx. intermediate keeps endWithoutRelease, which cancels ctx, from
	// blocking: canceling a context calls methods of the previous one in the chain, and parent may be a user-defined
	// type that blocks.
	//
	// AfterFunc cancels intermediate in another goroutine, with the same cause as ctx. The cause matters if the caller
	// passes ctx to Node.Shutdown, which ends the term and so cancels ctx. Shutdown ignores a cancellation with the
	// cause that it produced itself. So that the caller can still cancel it, Shutdown then watches intermediate, which
	// holdctx records as the parent of ctx. If intermediate had a different cause, Shutdown would conclude that the
	// caller had canceled, and would stop waiting for the graceful shutdown.
	intermediate, cancelIntermediate := context.WithCancelCause(parent)
	ctx, cancelChild := holdctx.WithPartOf(intermediate, t, t.ctx) // like WithCancelCause, but ctx.Err also checks t.Err
	context.AfterFunc(ctx, func() { cancelIntermediate(context.Cause(ctx)) })
	t.childCancels.Store(&cancelChild, nil)
	if err := t.Err(); err != nil {
		t.childCancels.Delete(&cancelChild)
		cancelChild(err)
		return ctx, func() {}
	}
	stop := context.AfterFunc(t.ctx, func() { cancelChild(context.Cause(t.ctx)) })
	return ctx, func() {
		t.childCancels.Delete(&cancelChild)
		stop()
		cancelChild(context.Canceled)
	}
}

// endWithoutRelease ends the term in this process without releasing the lock. All of the term's contexts are canceled
// when it returns.
func (t *Term) endWithoutRelease(cause error) {
	t.cancel(cause)
	for cancel := range t.childCancels.Range {
		(*cancel.(*context.CancelCauseFunc))(context.Cause(t.ctx))
	}
}

// Progress reports finished work, such as events that were delivered. It is safe for concurrent use, allocates nothing, and
// does not wait for the cluster. A number below 1 is ignored.
//
// A [Spread] balances the processes by the units that their keys report in a given time. So choose a unit that reflects the
// cost, and use it for all keys. If a function of [Run] or Spread fails after it has made progress, its backoff starts again
// from the shortest delay.
func (t *Term) Progress(units int) {
	if units > 0 {
		t.progress.Add(uint64(units))
	}
}

func (t *Term) hasMadeProgress() bool { return t.progress.Load() != t.progressBefore }

// YieldRequests returns a channel that delivers the requests to resign sent by Admin.RequestYield. With the Yield
// option, Run receives from this channel.
func (t *Term) YieldRequests() <-chan quorumlock.YieldRequest { return t.hold.YieldRequests() }

// SetValue changes the value that the leader publishes. It returns the error of Err if the
// term has ended; other errors are those of quorumlock.Hold.SetValue.
func (t *Term) SetValue(ctx context.Context, value string) error {
	if err := t.Err(); err != nil {
		return err
	}
	return t.hold.SetValue(ctx, value)
}

// Resign ends the term and cancels its contexts immediately.
//
// For a term from Campaign, Resign then releases the lock, and returns when the cluster has freed it for the next
// candidate. Like Hold.Release, it works even if ctx has already ended. If the cluster does not confirm in time, the
// error matches ctx's error, and also quorumlock.ErrNoQuorum if the cluster appears to be down. The release then
// continues in the background, and another call waits for it. If the term was already lost, it returns the
// *quorumlock.LostError.
//
// For a term from Run, Resign returns immediately, and Run releases the lock once the function passed to it has
// returned.
func (t *Term) Resign(ctx context.Context) error {
	if ctx == nil {
		return check.NilError("ctx")
	}
	if t.managedByRun {
		if err := t.hold.Err(); errors.Is(err, quorumlock.ErrLost) {
			return err
		}
		t.endWithoutRelease(ErrResigned)
		return nil
	}
	t.endWithoutRelease(ErrResigned)
	return t.hold.Release(ctx)
}

// HandOver ends the term and passes the leadership to the given candidate, ahead of those that have waited longer: see
// Candidates. If that session is not a candidate, HandOver returns an error matching quorumlock.ErrNoWaiter, and the
// term continues. Otherwise it works like Resign: for a term from Run it returns immediately, and Run hands over once
// the function passed to it has returned.
//
// If the candidate withdraws meanwhile, or the cluster cannot be reached, the next candidate gets the lock. For a term
// from Campaign, HandOver then returns an error, and the term has still ended.
func (t *Term) HandOver(ctx context.Context, to sessions.ID) error {
	if ctx == nil {
		return check.NilError("ctx")
	}
	if err := t.Err(); err != nil {
		return err
	}
	candidates, err := Candidates(ctx, t.node, t.Name())
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(candidates, func(c Candidate) bool { return c.Session == to }) {
		return fmt.Errorf("election: hand over %q to %s: %w", t.Name(), to, quorumlock.ErrNoWaiter)
	}
	t.transferTarget.Store(&to)
	t.endWithoutRelease(ErrResigned)
	if t.managedByRun {
		return nil
	}
	return t.releaseLock(ctx)
}

// releaseLock hands the lock of an ended term to the transfer target, if there is one, or else releases it to the next
// waiter.
func (t *Term) releaseLock(ctx context.Context) error {
	target := t.transferTarget.Load()
	if target == nil {
		return t.hold.Release(ctx)
	}
	err := t.hold.HandOver(ctx, *target)
	if err == nil {
		return nil
	}
	// The failed handover may or may not have ended the hold locally. If it has, Release only waits for the cluster to
	// confirm that.
	return cmp.Or(t.hold.Release(ctx), err)
}
