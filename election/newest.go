package election

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/sessions"
)

// Nobody leads while a successor is chosen, so the choice has shorter timeouts than the release.
const (
	handOverTimeout = time.Second
	// sessionsTimeout is part of handOverTimeout. Node.Sessions also asks the owners of the fast tier's slots, and one of
	// them may be down.
	sessionsTimeout = 250 * time.Millisecond
)

// handOverToNewest hands a lock to the newest candidate that still waits. It does nothing if there
// is none, or if the lock was lost. The caller must release the lock afterward.
func handOverToNewest(ctx context.Context, node *quorumlock.Node, hold *quorumlock.Hold) error {
	if hold.Err() != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	candidates, err := Candidates(ctx, node, hold.Name())
	if err != nil {
		return err
	}
	// Another Run or Cron on this node is probably about to stop too.
	candidates = slices.DeleteFunc(candidates, func(c Candidate) bool { return c.Session == hold.Session().ID() })
	sortNewestFirst(ctx, node, candidates)
	for _, c := range candidates {
		err := hold.HandOver(ctx, c.Session)
		if withdrew := errors.Is(err, quorumlock.ErrNoWaiter) && hold.Err() == nil; !withdrew {
			return err
		}
	}
	return nil
}

// sortNewestFirst sorts candidates, which are in queue order, by the age of their sessions. Where the ages are equal or
// unknown, the later arrival comes first.
func sortNewestFirst(ctx context.Context, node *quorumlock.Node, candidates []Candidate) {
	if len(candidates) < 2 {
		return
	}
	slices.Reverse(candidates)
	ctx, cancel := context.WithTimeout(ctx, sessionsTimeout)
	defer cancel()
	all, err := node.Sessions(ctx)
	if err != nil {
		return // the order of arrival is wrong only about a process that has campaigned again
	}
	opened := make(map[sessions.ID]time.Time, len(all))
	for _, s := range all {
		opened[s.ID] = s.OpenedAt
	}
	slices.SortStableFunc(candidates, func(a, b Candidate) int { return opened[b.Session].Compare(opened[a.Session]) })
}
