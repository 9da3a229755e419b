package election

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/spread"
	"github.com/quorumlock/quorumlock/internal/work"
	"github.com/quorumlock/quorumlock/sessions"
)

// A keySet holds the keys that a member runs or has requested. A key has at most one keyRunner, so its function never runs
// twice at once in this member, even after its lock was lost.
type keySet struct {
	*spreadCall
	lead     func(context.Context, string, *Term) error
	failures *keyFailures
	trials   *keyTrials
	outage   *outage
	states   *keyStates
	running  context.Context // ends when the member begins to stop
	// othersAccept says whether another member accepts keys, by the last plan.
	othersAccept atomic.Bool
	// startsWithLoad counts the keys that have brought a load from another member.
	startsWithLoad atomic.Uint64

	mu      sync.Mutex
	runners map[string]*keyRunner
	// unsettled has all runners except those that hold their key and keep it. So a plan need not look at every key.
	unsettled spread.KeyMap[*keyRunner]
	holding   map[*quorumlock.Session]int // the number of runners that hold their key
	// stopped has the keys whose function has returned ErrStop. wanted is listed without them, or nil if that is outdated.
	stopped        map[string]bool
	listed, wanted *spread.List
}

func newKeySet(call *spreadCall, lead func(context.Context, string, *Term) error) *keySet {
	return &keySet{
		spreadCall: call,
		lead:       lead,
		failures:   &keyFailures{spreadCall: call},
		trials:     newKeyTrials(call),
		states:     &keyStates{spreadCall: call},
		outage:     newOutage(call.maxBackoff),
		runners:    make(map[string]*keyRunner),
		holding:    make(map[*quorumlock.Session]int),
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
	r := &keyRunner{set: s, session: session, Claim: claim, gate: door.Routes(s.node).NewGate(s.prefix, claim.Key)}
	r.ctx, r.end = context.WithCancelCause(ctx)
	s.runners[claim.Key] = r
	s.unsettled.Set(claim.Key, r)
	go func() {
		defer s.remove(r)
		r.run()
	}()
}

func (s *keySet) remove(r *keyRunner) {
	r.end(nil)
	r.gate.Remove()
	r.clearFailure()
	s.states.remove(r.Key)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.runners, r.Key)
	s.unsettled.Delete(r.Key)
	s.wake()
}

func (s *keySet) setHolding(r *keyRunner, isHolding bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.isHolding = isHolding
	s.unsettled.Set(r.Key, r)
	if r.meter == nil {
		r.meter = spread.NewMeter(r.Load, time.Now())
		if r.Load > 0 {
			s.startsWithLoad.Add(1)
		}
	}
	if isHolding {
		s.holding[r.session]++
		s.wake()
	} else if s.holding[r.session]--; s.holding[r.session] == 0 {
		delete(s.holding, r.session)
	}
}

func (s *keySet) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.runners)
}

// leading returns the number of keys whose lock this member holds.
func (s *keySet) leading() (count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for session, keys := range s.holding {
		if session.Err() == nil { // a function may outlast its session
			count += keys
		}
	}
	return count
}

// claims returns the Claims and the Busy keys of spread.Local. isGranted reports what the view shows.
func (s *keySet) claims(session *quorumlock.Session, isGranted func(key string) bool) (claims map[string]sessions.ID, busy map[string]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	claims = make(map[string]sessions.ID)
	busy = make(map[string]bool)
	for key, r := range s.unsettled {
		wantsKey := r.session == session && r.ctx.Err() == nil && !r.isPausing.Load()
		switch {
		case !wantsKey:
			busy[key] = true
		case !isGranted(key):
			claims[key] = r.From
		case r.isHolding:
			s.unsettled.Delete(key)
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
			s.endLocked(r, cause)
		}
	}
}

// move follows an operator's request to yield the lock of a key.
func (s *keySet) move(name string, request quorumlock.Audit) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.runners[strings.TrimPrefix(name, s.prefix)]
	if r == nil || !r.isHolding {
		return
	}
	log := s.log.With("key", r.Key, "by", request.By, "reason", request.Reason)
	if !s.othersAccept.Load() {
		log.Warn("a key stays in spite of a request, because no other process accepts keys")
		return
	}
	log.Warn("a key moves on request")
	r.isEvicted.Store(true)
	s.endLocked(r, fmt.Errorf("%w: asked by %q: %q", errKeyMoves, request.By, request.Reason))
}

// answer publishes the state of the key that an operator's page has asked for, if this member knows it.
func (s *keySet) answer(request quorumlock.Audit) {
	question, isQuestion := work.ParseQuestion(request.Reason)
	s.mu.Lock()
	key, isListed := s.listed.Find(question.KeyHash)
	r := s.runners[key]
	isHolding := r != nil && r.isHolding
	s.mu.Unlock()
	switch {
	case !isQuestion || !isListed:
	case isHolding:
		load, lastProgress := r.measure()
		s.states.answer(key, false /* isOnlyListed */, load, lastProgress)
	case question.IsFree:
		s.states.answer(key, true /* isOnlyListed */, 0, time.Time{})
	}
}

func (s *keySet) endAll(cause error) { s.endIf(cause, func(*keyRunner) bool { return true }) }

// withdrawClaims ends the runners that do not hold their key.
func (s *keySet) withdrawClaims(cause error) {
	s.endIf(cause, func(r *keyRunner) bool { return !r.isHolding })
}

func (s *keySet) endIf(cause error, condition func(*keyRunner) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range s.runners {
		if condition(r) {
			s.endLocked(r, cause)
		}
	}
}

// endLocked lets the key's requests finish first, unless the process is unhealthy.
func (s *keySet) endLocked(r *keyRunner, cause error) {
	if errors.Is(cause, ErrUnhealthy) {
		r.end(cause)
	} else {
		r.gate.Drain(func() { r.end(cause) })
	}
	s.unsettled.Set(r.Key, r)
}

// unsettleAll is for a member whose session has changed. A runner of the former session keeps its key busy.
func (s *keySet) unsettleAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unsettled = maps.Clone(s.runners)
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
