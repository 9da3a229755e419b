package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/cron"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/locktype"
)

// relistInterval keeps the refused claims of a full table from listing all registers again and again.
const relistInterval = 10 * time.Second

// A markEvictor deletes optional marks of election.Cron from a full table, so that they never take the room of a register
// that a job needs. See docs/design/elections-and-jobs.md, "A full table".
type markEvictor struct {
	node *Node

	turn     chan struct{} // a mutex for the fields below, for which a caller can stop waiting
	names    []string      // the optional marks of the last listing that are not yet deleted
	nextList time.Duration // by the lease clock; set once a listing has found nothing to delete
}

func newMarkEvictor(n *Node) *markEvictor {
	return &markEvictor{node: n, turn: make(chan struct{}, 1)}
}

// claim calls claimOnce for the named register, and calls it again while a deletion can make room for that register.
func (e *markEvictor) claim(ctx context.Context, name string, claimOnce func() (bool, locktype.JobInfo, error)) (bool, locktype.JobInfo, error) {
	for {
		won, last, err := claimOnce()
		needsRoom := errors.Is(err, errs.ErrTooManyJobs) && !cron.IsOptionalMark(name)
		if !needsRoom || !e.evictFor(ctx, name) {
			return won, last, err
		}
	}
}

// evictFor deletes an optional mark in the Raft group of name, and reports whether the claim is worth another try.
func (e *markEvictor) evictFor(ctx context.Context, name string) bool {
	mark, found := e.take(ctx, name)
	if !found {
		return false
	}
	err := e.node.forgetRegister(ctx, mark)
	return err == nil || errors.Is(err, errs.ErrNotHeld) // another process was faster
}

// take returns an optional mark in the Raft group of name. No other caller in this process gets that mark.
func (e *markEvictor) take(ctx context.Context, name string) (mark string, found bool) {
	select {
	case e.turn <- struct{}{}:
		defer func() { <-e.turn }()
	case <-ctx.Done():
		return "", false
	}
	m := e.node.manager
	isInGroup := func(mark string) bool { return m.GroupOf(mark) == m.GroupOf(name) }
	i := slices.IndexFunc(e.names, isInGroup)
	if i < 0 && m.LeaseClock() >= e.nextList {
		e.names = e.list(ctx)
		i = slices.IndexFunc(e.names, isInGroup)
		if i < 0 && ctx.Err() == nil {
			e.nextList = m.LeaseClock() + relistInterval
		}
	}
	if i < 0 {
		return "", false
	}
	mark = e.names[i]
	e.names = slices.Delete(e.names, i, i+1)
	return mark, true
}

// list returns no names if the registers cannot be read. The caller then gets the refusal of its claim.
func (e *markEvictor) list(ctx context.Context) (names []string) {
	registers, _ := e.node.reader.Jobs(ctx, "" /* prefix */)
	for _, register := range registers {
		if cron.IsOptionalMark(register.Name) {
			names = append(names, register.Name)
		}
	}
	return names
}
