package election

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/spread"
	"github.com/quorumlock/quorumlock/sessions"
)

// A keySet holds the keys that a member runs or has requested. A key has at most one keyRunner, so its function never runs
// twice at once in this member, even after its lock was lost.
type keySet struct {
	*spreadCall
	lead func(context.Context, string, *Term) error

	mu      sync.Mutex
	runners map[string]*keyRunner
	failing map[string]func() // removes the key from the node's warning
	// stopped has the keys whose function has returned ErrStop. wanted is listed without them, or nil if that is outdated.
	stopped        map[string]bool
	listed, wanted *spread.List
}

func newKeySet(call *spreadCall, lead func(context.Context, string, *Term) error) *keySet {
	return &keySet{
		spreadCall: call,
		lead:       lead,
		runners:    make(map[string]*keyRunner),
		failing:    make(map[string]func()),
		stopped:    make(map[string]bool),
	}
}

// take starts a runner for a key, unless the key's former runner has yet to end.
func (s *keySet) take(ctx context.Context, session *quorumlock.Session, claim spread.Claim) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.runners[claim.Key] != nil || s.stopped[claim.Key] {
		return
	}
	r := &keyRunner{set: s, session: session, Claim: claim}
	r.ctx, r.end = context.WithCancelCause(ctx)
	s.runners[claim.Key] = r
	go func() {
		defer s.remove(r)
		r.run()
	}()
}

func (s *keySet) remove(r *keyRunner) {
	r.end(nil)
	s.clearFailure(r.Key)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.runners, r.Key)
	s.wake()
}

func (s *keySet) isEmpty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.runners) == 0
}

// claims returns the Claims and the Busy keys of spread.Local. isGranted reports what the view shows.
func (s *keySet) claims(session *quorumlock.Session, isGranted func(key string) bool) (claims map[string]sessions.ID, busy map[string]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	claims = make(map[string]sessions.ID)
	busy = make(map[string]bool)
	for key, r := range s.runners {
		wantsKey := r.session == session && r.ctx.Err() == nil && !r.isPausing.Load()
		if !wantsKey {
			busy[key] = true
		} else if !isGranted(key) {
			claims[key] = r.From
		}
	}
	return claims, busy
}

// giveUp ends the terms of keys that go to other members.
func (s *keySet) giveUp(keys []string, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range keys {
		if r := s.runners[key]; r != nil {
			r.end(cause)
		}
	}
}

func (s *keySet) endAll(cause error) { s.endIf(cause, func(*keyRunner) bool { return true }) }

// withdrawClaims ends the runners that do not hold their key.
func (s *keySet) withdrawClaims(cause error) {
	s.endIf(cause, func(r *keyRunner) bool { return !r.isHolding.Load() })
}

func (s *keySet) endIf(cause error, condition func(*keyRunner) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.runners {
		if condition(r) {
			r.end(cause)
		}
	}
}

// applyList ends the terms of the keys that are no longer listed. It returns the listed keys that this member would run.
func (s *keySet) applyList(list *spread.List) *spread.List {
	if list != s.listed {
		s.endIf(errKeyRemoved, func(r *keyRunner) bool { return !list.Has(r.Key) })
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if list != s.listed || s.wanted == nil {
		maps.DeleteFunc(s.stopped, func(key string, _ bool) bool { return !list.Has(key) })
		s.listed = list
		s.wanted = list.Without(s.stopped)
	}
	return s.wanted
}

// stop leaves a key to the other members for as long as it is listed.
func (s *keySet) stop(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped[key] = true
	s.wanted = nil
}

// setFailure counts a key as failing until clearFailure is called.
func (s *keySet) setFailure(key, what string, err error) {
	remove := impl(s.node).ReportElectionFailure(s.prefix+key, what, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	if removeFormer := s.failing[key]; removeFormer != nil {
		removeFormer()
	}
	s.failing[key] = remove
	s.wake()
}

func (s *keySet) clearFailure(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if remove := s.failing[key]; remove != nil {
		remove()
		delete(s.failing, key)
		s.wake()
	}
}

// summary returns the number of keys whose lock this member holds, and the failing keys in alphabetical order.
func (s *keySet) summary() (leading int, failing []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	alive := make(map[*quorumlock.Session]bool) // a function may outlast its session
	for _, r := range s.runners {
		if _, isKnown := alive[r.session]; !isKnown {
			alive[r.session] = r.session.Err() == nil
		}
		if alive[r.session] && r.isHolding.Load() {
			leading++
		}
	}
	return leading, slices.Sorted(maps.Keys(s.failing))
}
