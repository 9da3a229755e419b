package election

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/work"
)

// historyCopies is how many processes publish a job's history. That is enough to outlast an update that replaces three pods
// at once. Each copy costs a write, so not all of a thousand processes keep one.
const historyCopies = 8

// historyTimeout bounds how long the history delays a run. Its lock may be in a Raft group that has stalled.
const historyTimeout = 5 * time.Second

// copyInterval is how often the processes that wait for a requested run copy the history.
const copyInterval = 500 * time.Millisecond

// A jobHistory keeps this process's copy of a job's work.History. The job runs whether or not that works.
type jobHistory struct {
	node   *quorumlock.Node
	lock   string
	value  *work.Value
	record *cron.Record // as this process has last read it

	own       work.History // as published, or zero
	changes   []func(*work.History)
	hasLooked bool // for the copies of other processes
}

func newJobHistory(node *quorumlock.Node, job string, record *cron.Record) *jobHistory {
	lock := work.OfHistory.Lock(job)
	return &jobHistory{node: node, lock: lock, value: door.Publisher(node).NewValue(lock, nil /* onRequest */), record: record}
}

func (h *jobHistory) close() { h.value.Set("") }

// requestNumbers returns the numbers of the requested runs, as of the last plan.
func (h *jobHistory) requestNumbers() cron.Requests {
	return h.record.Requests(door.Jobs(h.node).ClaimsFrom())
}

// change adds a change to those that the next call of save makes.
func (h *jobHistory) change(change func(*work.History)) { h.changes = append(h.changes, change) }

// offers reports whether this process's copy offers a run to an operator.
func (h *jobHistory) offers(run int64) bool {
	_, isOffered := h.own.FindMissed(run)
	return isOffered
}

// newest returns the newest history that this process can find, and the number of its copies in the cluster.
func (h *jobHistory) newest(ctx context.Context) (newest work.History, copies int) {
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	lock, _ := h.node.Describe(ctx, h.lock) // after an error, the own copy is the best
	epoch := h.requestNumbers().Epoch
	if newest, copies = work.NewestHistory(&lock, epoch); newest.Compare(&h.own, epoch) <= 0 {
		return h.own, copies
	}
	return newest, copies
}

// copy publishes the newest history too, unless it has enough copies. It reads nothing for a job that has always worked.
func (h *jobHistory) copy(ctx context.Context) {
	if !h.hasLooked || h.own.Version != 0 || h.record.HasPast() {
		h.hasLooked = true
		h.copyNewest(ctx)
	}
}

// copyNewest reports false if other processes have enough copies.
func (h *jobHistory) copyNewest(ctx context.Context) (isNeeded bool) {
	switch newest, copies := h.newest(ctx); {
	case newest.Compare(&h.own, h.requestNumbers().Epoch) == 0:
	case copies < historyCopies:
		h.own = newest
		h.value.Set(newest.Encode())
	default:
		h.own = work.History{}
		h.value.Set("")
		return false
	}
	return true
}

// awaitCopy gives another process a moment to copy the history, before this one stops.
func (h *jobHistory) awaitCopy(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 4*copyInterval)
	defer cancel()
	for sleep(ctx, copyInterval/5) == nil {
		if _, copies := h.newest(ctx); copies != 1 {
			return
		}
	}
}

// read returns the history for the holder of the job's lock.
func (h *jobHistory) read(ctx context.Context) work.History {
	history, _ := h.newest(ctx)
	history.CatchUp(h.requestNumbers())
	history.Revise(h.record)
	return history
}

// isOutdated reports whether this process's copy lacks what the record shows. Such a copy could become the newest again.
func (h *jobHistory) isOutdated() bool {
	lacksSuccess := h.offers(h.record.Succeeded.Tick) && h.own.Failure.Planned == h.record.Succeeded.Tick
	return h.own.Version != 0 && (h.own.IsBehind(h.requestNumbers()) || lacksSuccess)
}

// save makes the changes, and returns once they are published. It drops them if the job's lock is lost, since the next holder
// may have done what they would still offer.
func (h *jobHistory) save(ctx context.Context, hold *quorumlock.Hold) {
	changes := h.changes
	h.changes = nil
	if len(changes) == 0 && !h.isOutdated() {
		return
	}
	ctx, cancel := hold.Context(ctx)
	defer cancel()
	ctx, stop := context.WithTimeout(ctx, historyTimeout)
	defer stop()
	history := h.read(ctx)
	if hold.Err() != nil {
		return
	}
	for _, change := range changes {
		change(&history)
	}
	history.Version++
	h.own = history
	h.value.Set(history.Encode())
	h.value.Flush(ctx)
}
