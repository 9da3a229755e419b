package election

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/holdctx"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Term is the time during which a replica leads. It is safe for concurrent use.
type Term struct {
	node *quorumlock.Node
	hold *quorumlock.Hold
	ctx  context.Context         // ends with the term
	end  context.CancelCauseFunc // ends it for this process; the lock is still held
	run  bool                    // Run gives the lock up, when the function has returned

	mu     sync.Mutex
	heir   *sessions.ID                          // to whom Run is to hand over
	others map[*context.CancelCauseFunc]struct{} // of the contexts that Context has made
}

// newTerm makes a term of a hold, that ends with life too.
func newTerm(node *quorumlock.Node, hold *quorumlock.Hold, life context.Context, end context.CancelCauseFunc) *Term {
	// The hold is released in the end whatever happens, which lets go of the context.
	ctx, _ := hold.Context(life)
	return &Term{node: node, hold: hold, ctx: ctx, end: end}
}

// Campaign waits in the queue for the leadership, and returns when this replica leads. The
// caller must call Resign in the end.
//
// When ctx ends first, the call leaves nothing behind. ctx is for the campaign only: the
// term continues after it. Errors are those of quorumlock.Node.Acquire.
func Campaign(ctx context.Context, node *quorumlock.Node, name string, opts ...Option) (*Term, error) {
	c := configOf(opts)
	hold, err := node.Acquire(ctx, name, quorumlock.Value(c.value))
	if err != nil {
		return nil, err
	}
	life, end := context.WithCancelCause(context.WithoutCancel(ctx))
	return newTerm(node, hold, life, end), nil
}

// Name returns the name of the election, which is that of its lock.
func (t *Term) Name() string { return t.hold.Name() }

// Token returns the term's fencing token, which is larger than that of every earlier term.
// It protects a store from a former leader that does not know yet that it lost the
// leadership.
func (t *Term) Token() fencing.Token { return t.hold.Token() }

// Session returns the session that identifies this replica in Leader and Candidate.
func (t *Term) Session() sessions.ID { return t.hold.Session().ID() }

// Done returns a channel that is closed when the term ends. If the process was stopped, the
// channel is closed soon after it resumes; Err reports the end immediately.
func (t *Term) Done() <-chan struct{} { return t.ctx.Done() }

// Err returns nil while this replica leads, and then why the term ended: a
// *quorumlock.LostError, ErrResigned, ErrUnhealthy, or the cause of the end of Run's ctx.
// It checks the clock itself, so it is right in a process that has just woken.
func (t *Term) Err() error {
	if t.ctx.Err() == nil {
		return nil
	}
	return context.Cause(t.ctx)
}

// Context returns a copy of parent that ends when the term does, with context.Cause
// reporting why. Call cancel when it is no longer needed. The function of Run receives such
// a context already. With a nil parent the copy has ended, with quorumlock.ErrInvalid as
// its cause.
func (t *Term) Context(parent context.Context) (ctx context.Context, cancel context.CancelFunc) {
	if parent == nil {
		return t.hold.Context(parent) // which says so
	}
	// The end of a context asks its parent, which may be a type of the program's that
	// blocks: there is one of ours in between, so that over waits for nobody.
	between, letGo := context.WithCancelCause(parent)
	ctx, end := holdctx.With(between, t)
	context.AfterFunc(ctx, func() { letGo(context.Cause(ctx)) }) // with the cause, for holdctx.Outlast
	t.mu.Lock()
	if t.others == nil {
		t.others = make(map[*context.CancelCauseFunc]struct{})
	}
	t.others[&end] = struct{}{}
	t.mu.Unlock()
	if err := t.Err(); err != nil {
		t.mu.Lock()
		delete(t.others, &end)
		t.mu.Unlock()
		end(err)
		return ctx, func() {}
	}
	stop := context.AfterFunc(t.ctx, func() { end(context.Cause(t.ctx)) })
	return ctx, func() {
		t.mu.Lock()
		delete(t.others, &end)
		t.mu.Unlock()
		stop()
		end(context.Canceled)
	}
}

// over ends the term for this process. Its contexts have ended when over returns.
func (t *Term) over(cause error) {
	t.end(cause)
	t.mu.Lock()
	others := slices.Collect(maps.Keys(t.others))
	t.mu.Unlock()
	for _, end := range others {
		(*end)(context.Cause(t.ctx))
	}
}

// YieldRequests returns a channel with the requests to resign that Admin.RequestYield
// sends. With the Yield option, Run receives from it.
func (t *Term) YieldRequests() <-chan quorumlock.YieldRequest { return t.hold.YieldRequests() }

// SetValue changes the value that the leader publishes. It returns the error of Err if the
// term has ended; other errors are those of quorumlock.Hold.SetValue.
func (t *Term) SetValue(ctx context.Context, value string) error {
	if err := t.Err(); err != nil {
		return err
	}
	return t.hold.SetValue(ctx, value)
}

// Resign ends the term: its contexts end at once.
//
// After Campaign, it then releases the lock, and returns when the cluster has freed it for
// the next candidate. It works with a ctx that has ended, as Hold.Release does. If it
// returns an error matching ctx's error (see quorumlock.ErrNoQuorum), the release continues
// in the background, and another call waits for it. It returns the *quorumlock.LostError if
// the term had been lost before.
//
// In a term of Run, it returns at once, and Run releases the lock when the function has
// returned.
func (t *Term) Resign(ctx context.Context) error {
	if ctx == nil {
		return errNil("ctx")
	}
	if t.run {
		if err := t.hold.Err(); errors.Is(err, quorumlock.ErrLost) {
			return err
		}
		t.over(ErrResigned)
		return nil
	}
	t.over(ErrResigned)
	return t.hold.Release(ctx)
}

// HandOver ends the term in favour of a candidate, ahead of those that have waited longer:
// see Candidates. If that session does not campaign, it returns an error matching
// quorumlock.ErrNoWaiter, and the term continues. Otherwise it works like Resign: in the
// function of Run it returns at once, and Run hands over when the function has returned.
//
// If the candidate gives up meanwhile, or the cluster cannot be reached, the next candidate
// gets the lock. After Campaign, HandOver then returns an error, and the term is over.
func (t *Term) HandOver(ctx context.Context, to sessions.ID) error {
	if ctx == nil {
		return errNil("ctx")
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
	t.mu.Lock()
	t.heir = &to
	t.mu.Unlock()
	t.over(ErrResigned)
	if t.run {
		return nil
	}
	return t.giveUp(ctx)
}

// giveUp gives the lock of an ended term to the heir or to the next waiter.
func (t *Term) giveUp(ctx context.Context) error {
	t.mu.Lock()
	heir := t.heir
	t.mu.Unlock()
	if heir == nil {
		return t.hold.Release(ctx)
	}
	err := t.hold.HandOver(ctx, *heir)
	if err == nil {
		return nil
	}
	// The hold may be over for this process or not. If it is, this only waits until it
	// is for the cluster too.
	return cmp.Or(t.hold.Release(ctx), err)
}
