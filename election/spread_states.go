package election

import (
	"context"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/spread"
	"github.com/quorumlock/quorumlock/internal/work"
)

// maxPublishedFailures bounds the memory that one member's failing keys take in each replica. An outage of a database fails
// all keys at once, and nobody reads thousands of equal errors.
const maxPublishedFailures = 5000

// keyStates holds the electionState of each key that fails in a member, or that an operator's page has asked for. The other keys
// cost nothing.
type keyStates struct {
	*spreadCall

	mu        sync.Mutex
	states    spread.KeyMap[*keyState]
	published int // counts the states that may publish a failure
	isClosed  bool
}

type keyState struct {
	*electionState
	isCounted bool        // in published
	endAnswer *time.Timer // nil before the first answer
}

func (k *keyStates) ensureLocked(key string) *keyState {
	s := k.states[key]
	if s == nil {
		s = &keyState{electionState: newElectionState(k.node, k.prefix+key, k.prefix, k.log.With("key", key))}
		s.isHidden = true
		k.states.Set(key, s)
	}
	return s
}

// fail is like that of electionState, and takes the key's progress too.
func (k *keyStates) fail(key string, f work.Failure, err error, load float64, lastProgress time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.ensureLocked(key)
	if !s.isCounted && k.published < maxPublishedFailures {
		k.published++
		s.isCounted = true
		s.update(func(*work.Election) { s.isHidden = false })
	}
	s.setProgress(load, lastProgress, false /* keepsCurrent */)
	s.fail(f, err)
}

func (k *keyStates) clearFailure(key string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if s := k.states[key]; s != nil && !s.clearFailure() {
		k.removeLocked(key)
	}
}

// backOff is like that of electionState.
func (k *keyStates) backOff(ctx context.Context, key string, delay time.Duration, wait func(context.Context)) {
	k.mu.Lock()
	s := k.states[key]
	k.mu.Unlock()
	if s == nil { // a single stale write is no failure
		wait(ctx)
	} else {
		s.backOff(ctx, delay, wait)
	}
}

// answer publishes the state of a key at once, and for spread.AnswerLifetime.
func (k *keyStates) answer(key string, isOnlyListed bool, load float64, lastProgress time.Time) {
	if s := k.prepareAnswer(key, isOnlyListed, load, lastProgress); s != nil {
		s.value.Flush(lifetimeOf(k.node))
	}
}

func (k *keyStates) prepareAnswer(key string, isOnlyListed bool, load float64, lastProgress time.Time) *keyState {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.isClosed {
		return nil
	}
	s := k.ensureLocked(key)
	s.setProgress(load, lastProgress, false /* keepsCurrent */)
	s.update(func(e *work.Election) {
		e.AnsweredAt = max(time.Now().UnixMilli(), e.AnsweredAt+1) // the page waits for a change
		e.IsOnlyListed = isOnlyListed
	})
	if s.endAnswer == nil {
		s.endAnswer = time.AfterFunc(spread.AnswerLifetime, func() { k.endAnswer(key, s) })
	} else {
		s.endAnswer.Reset(spread.AnswerLifetime)
	}
	return s
}

func (k *keyStates) endAnswer(key string, s *keyState) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.states[key] == s && !s.update(func(e *work.Election) { e.AnsweredAt, e.IsOnlyListed = 0, false }) {
		k.removeLocked(key)
	}
}

// remove is for a key that has left this member.
func (k *keyStates) remove(key string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.removeLocked(key)
}

func (k *keyStates) removeLocked(key string) {
	s := k.states[key]
	if s == nil {
		return
	}
	if s.isCounted {
		k.published--
	}
	if s.endAnswer != nil {
		s.endAnswer.Stop()
	}
	s.close()
	k.states.Delete(key)
}

// close must follow the end of all keys.
func (k *keyStates) close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.isClosed = true
	for key := range k.states {
		k.removeLocked(key)
	}
}
