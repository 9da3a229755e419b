package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/locktype"
)

// relistInterval keeps the refused claims of a full table from listing all registers again and again.
const relistInterval = 10 * time.Second

var errNothingToEvict = errors.New("the table has no optional mark")

// A markEvictor deletes optional marks of election.Cron from a full table, so that they never take the room of a register
// that a job needs. See docs/design/elections-and-jobs.md, "A full table".
type markEvictor struct {
	registry *Registry

	turn     chan struct{} // a mutex for the fields below, for which a caller can stop waiting
	names    []string      // the optional marks of the last listing that are not yet deleted
	nextList time.Duration // by the lease clock; set once a listing has found nothing to delete
}

func newMarkEvictor(r *Registry) *markEvictor {
	return &markEvictor{registry: r, turn: make(chan struct{}, 1)}
}

// claim calls claimOnce for the named register, and calls it again while a deletion can make room for that register.
func (e *markEvictor) claim(ctx context.Context, name string, claimOnce func() (bool, locktype.JobInfo, error)) (bool, locktype.JobInfo, error) {
	for {
		won, last, err := claimOnce()
		needsRoom := errors.Is(err, errs.ErrTooManyJobs) && !cronmark.IsOptional(name)
		if !needsRoom {
			return won, last, err
		}
		err = e.evictFor(ctx, name)
		if errors.Is(err, errNothingToEvict) || errors.Is(err, errs.ErrDenied) {
			return claimOnce() // another caller may have made room, or created this register
		}
		if err != nil { // not ErrTooManyJobs, which a caller would not retry
			return false, last, err
		}
	}
}

// evictFor deletes an optional mark in the Raft group of name. It also returns nil if another process was faster.
func (e *markEvictor) evictFor(ctx context.Context, name string) error {
	select {
	case e.turn <- struct{}{}:
		defer func() { <-e.turn }()
	case <-ctx.Done():
		return fmt.Errorf("quorumlock: make room for job %q: %w", name, ctx.Err())
	}
	mark, err := e.take(ctx, name)
	if err != nil {
		return err
	}
	err = e.registry.forgetRegister(ctx, mark)
	if errors.Is(err, errs.ErrNotHeld) {
		e.names = nil // the other process may have deleted thousands of them
		return nil
	}
	return err
}

// take removes an optional mark in the Raft group of name from e.names, and returns it.
func (e *markEvictor) take(ctx context.Context, name string) (string, error) {
	m := e.registry.manager
	isInGroup := func(mark string) bool { return m.GroupOf(mark) == m.GroupOf(name) }
	if !slices.ContainsFunc(e.names, isInGroup) {
		if m.LeaseClock() < e.nextList {
			return "", errNothingToEvict
		}
		if err := e.list(ctx); err != nil {
			return "", err
		}
	}
	i := slices.IndexFunc(e.names, isInGroup)
	if i < 0 {
		e.nextList = m.LeaseClock() + relistInterval
		return "", errNothingToEvict
	}
	mark := e.names[i]
	e.names = slices.Delete(e.names, i, i+1)
	return mark, nil
}

func (e *markEvictor) list(ctx context.Context) error {
	registers, err := e.registry.core.Reader().Jobs(ctx, "" /* prefix */)
	e.names = nil
	for _, register := range registers {
		if cronmark.IsOptional(register.Name) {
			e.names = append(e.names, register.Name)
		}
	}
	return err
}
