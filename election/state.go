package election

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/elections"
	"github.com/quorumlock/quorumlock/internal/work"
)

// An electionState tells all processes how a singleton or a key is doing in this one, and takes an operator's requests for a
// retry. It is safe for concurrent use.
type electionState struct {
	value *work.Value
	log   *slog.Logger

	mu          sync.Mutex
	state       work.Election
	isHidden    bool   // a failure alone is no reason to publish
	isMeasuring bool   // progress alone is a reason, which it is only during the term of a singleton
	retry       func() // ends the backoff; nil outside of one
}

// newElectionState returns a state that publishes nothing yet. prefix is that of a key's spread, or "".
func newElectionState(node *quorumlock.Node, name, prefix string, log *slog.Logger) *electionState {
	s := &electionState{log: log, state: work.Election{PrefixLen: len(prefix)}}
	s.value = door.Publisher(node).NewValue(work.OfElection.Lock(name), s.retryNow)
	return s
}

// update changes the state, and reports whether anything is left to say.
func (s *electionState) update(change func(*work.Election)) (isInUse bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.state)
	if e := &s.state; e.AnsweredAt != 0 || e.IsFailing() && !s.isHidden || s.isMeasuring && e.ProgressAt != 0 {
		s.value.Set(e.Encode())
	} else {
		s.value.Set("")
	}
	return s.state.AnsweredAt != 0 || s.state.IsFailing()
}

func (s *electionState) close() { s.update(func(e *work.Election) { *e = work.Election{} }) }

// fail adds a failure to those since the last call of clearFailure. It completes the failure from err.
func (s *electionState) fail(f work.Failure, err error) {
	f.Error, f.FailedAt = elections.ShortErrorText(err), time.Now().UnixMilli()
	s.update(func(e *work.Election) {
		f.Since, f.Attempts = f.FailedAt, 0
		if e.IsFailing() {
			f.Since, f.Attempts = e.Since, e.Attempts
		}
		if work.IsRetried(f.Problem) {
			f.Attempts++
		}
		e.Failure = f
	})
}

func (s *electionState) clearFailure() (isInUse bool) {
	return s.update(func(e *work.Election) { e.Failure = work.Failure{} })
}

// setProgress takes the results of a spread.Meter. keepsCurrent says that the caller will call again when they change.
func (s *electionState) setProgress(load float64, last time.Time, keepsCurrent bool) {
	s.update(func(e *work.Election) {
		e.Load, s.isMeasuring = load, keepsCurrent
		if !last.IsZero() {
			e.ProgressAt = last.UnixMilli()
		}
	})
}

// backOff shows the time of the next retry, and calls wait. An operator's request cancels the context of wait.
func (s *electionState) backOff(ctx context.Context, delay time.Duration, wait func(context.Context)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.update(func(e *work.Election) { e.RetryAt, s.retry = time.Now().Add(delay).UnixMilli(), cancel })
	wait(ctx)
	// The published time stays until the next failure, which saves a write. Readers know that it has passed.
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retry = nil
}

func (s *electionState) retryNow(request quorumlock.Audit) {
	s.update(func(e *work.Election) {
		if s.retry != nil {
			s.log.Warn("retrying on request", "by", request.By, "reason", request.Reason)
			e.RetryAt = 0
			s.retry()
		}
	})
}
