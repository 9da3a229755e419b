package dashboard

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/internal/spread"
	"github.com/quorumlock/quorumlock/internal/work"
)

const (
	// answerTimeout is how long a page waits for the process of a key. That process may be stalled.
	answerTimeout = 700 * time.Millisecond
	// pollPause separates two reads of a lock whose change a request waits for.
	pollPause = 25 * time.Millisecond
)

// An electionPage is the data of the page of one singleton or key.
type electionPage struct {
	api.Election
	SuccessMessage string `json:"-"`
}

// CanRetry reports whether a backoff may be under way.
func (p electionPage) CanRetry() bool { return canRetry(p.Election) }

func canRetry(e api.Election) bool { return e.Attempts > 0 || e.Deaths > 0 }

func (h *handler) loadElection(ctx context.Context, r *http.Request) (any, error) {
	q, err := parseQuery(r)
	if err != nil {
		return nil, err
	}
	e, err := h.readElection(ctx, q.Get("name"))
	return electionPage{Election: e, SuccessMessage: successMessages[q.Get("done")]}, err
}

// readElection returns the whole state of a singleton or a key.
func (h *handler) readElection(ctx context.Context, name string) (api.Election, error) {
	info, err := h.node.Describe(ctx, name)
	if err != nil {
		return api.Election{}, err
	}
	lock := toAPILock(info, 0 /* firstWaiter */, 1 /* maxWaiters */)
	states, err := h.readStatesOf(ctx, name)
	if err != nil {
		return api.Election{}, err
	}
	if h.askMembers(ctx, states, &lock) {
		h.awaitAnswer(ctx, states, name)
	}
	return states.describe(&lock), nil
}

// askMembers sends a work.Question to the spreads that may have a key of this name. It reports whether an answer is likely.
func (h *handler) askMembers(ctx context.Context, states *electionStates, lock *api.Lock) (hasAsked bool) {
	owner, isHeldByMember := states.spreadOf(lock)
	isSingleton := owner.Spread == nil && (len(states.byName[lock.Name]) > 0 || lock.Standby)
	for _, s := range states.spreads {
		if states.stale || isSingleton || !s.takesQuestions || owner.Spread != nil && s.Spread != owner.Spread {
			continue
		}
		question := work.Question{KeyHash: spread.Hash(strings.TrimPrefix(lock.Name, s.Prefix)), IsFree: !isHeldByMember}
		err := h.node.Admin().RequestYield(ctx, work.OfSpread.Lock(s.Prefix), quorumlock.Audit{By: "dashboard", Reason: question.Encode()})
		hasAsked = hasAsked || err == nil // the page is worth showing without the answer
	}
	return hasAsked
}

// awaitAnswer updates the states of a key until a process has answered, or for answerTimeout.
func (h *handler) awaitAnswer(ctx context.Context, states *electionStates, name string) {
	before := states.byName[name]
	isNewAnswer := func(p publishedState) bool {
		return p.AnsweredAt != 0 && !slices.ContainsFunc(before, func(old publishedState) bool { return old.AnsweredAt == p.AnsweredAt })
	}
	_ = poll(ctx, answerTimeout, func(ctx context.Context) (bool, error) {
		lock, err := h.describeKind(ctx, work.OfElection, name)
		if err != nil {
			return false, err
		}
		states.byName[name] = parseStates(&lock)
		return slices.ContainsFunc(states.byName[name], isNewAnswer), nil
	})
}

// poll calls read until it is done or fails, or until timeout has passed. The timeout is no error.
func poll(ctx context.Context, timeout time.Duration, read func(context.Context) (isDone bool, err error)) error {
	pause := pollPause
	for deadline := time.Now().Add(timeout); ; pause += pause / 4 {
		if isDone, err := read(ctx); isDone || err != nil || !time.Now().Before(deadline) {
			return err
		}
		select {
		case <-time.After(min(pause, time.Until(deadline))):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// A noRetryError matches ErrNotHeld, whose own text speaks of a lock.
type noRetryError struct{ state string }

func (e noRetryError) Error() string {
	if e.state == api.StateUnknown {
		return "No singleton or key has this name. The name of a key begins with the prefix of its spread."
	}
	return "It does not wait for a retry. Its state is: " + e.state + "."
}

func (noRetryError) Unwrap() error { return quorumlock.ErrNotHeld }

// retry ends the backoff of a singleton or a key, in every process that has one.
func (h *handler) retry(ctx context.Context, a Action) error {
	e, err := h.readElection(ctx, a.Name) // this also makes a member publish a key beyond its limit
	switch {
	case err != nil:
		return err
	case !canRetry(e):
		return noRetryError{e.State}
	}
	err = h.node.Admin().RequestYield(ctx, work.OfElection.Lock(a.Name), a.Audit)
	if errors.Is(err, quorumlock.ErrNotHeld) { // it has recovered just now
		return noRetryError{api.StateRunning}
	}
	return err
}
