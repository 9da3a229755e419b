package election

import (
	"errors"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/work"
)

// maxStaleWarningLifetime bounds how long a warning outlasts two rejections that were far apart.
const maxStaleWarningLifetime = 24 * time.Hour

// A staleStreak counts the consecutive terms of one election, in this process, that have ended with fencing.ErrStale.
//
// One rejection is normal: a deposed holder may hear of its successor from the store first. But its next term has a newer
// token than that successor. If the store rejects that token too, it gets tokens from another cluster or another lock.
type staleStreak struct{ terms int }

// record adds the outcome of a term. termErr is why the term had ended when its function returned err, or nil.
func (s *staleStreak) record(termErr, err error) {
	wasRejectedAsHolder := errors.Is(err, fencing.ErrStale) && !errors.Is(termErr, quorumlock.ErrLost)
	if wasRejectedAsHolder {
		s.terms++
	} else {
		s.reset()
	}
}

func (s *staleStreak) reset() { s.terms = 0 }

func (s *staleStreak) needsWarning() bool { return s.terms > 1 }

// A staleWarning counts a job in the node's warning about failing elections while its staleStreak lasts.
// It is not safe for concurrent use.
type staleWarning struct {
	node *quorumlock.Node
	name string

	streak staleStreak
	remove func() // nil without a warning
}

// record is like that of staleStreak, and updates the warning.
func (w *staleWarning) record(termErr, err error) {
	if removeFormer := w.remove; removeFormer != nil {
		defer removeFormer() // after the new one is there, so that Status shows no gap
	}
	w.remove = nil
	w.streak.record(termErr, err)
	if w.streak.needsWarning() {
		w.remove = door.Elections(w.node).AddFailure(w.name, work.WritesAreStale, err)
	}
}

// clear ends the warning and the streak, as a term without an error does.
func (w *staleWarning) clear() { w.record(nil, nil) }
