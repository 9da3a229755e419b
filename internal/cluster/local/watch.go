package local

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// Watch yields a snapshot of the locks with a prefix, and then an event for each change.
func (ls *State) Watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool) {
	ls.WatchBuffered(ctx, prefix, yield, func() bool { return true })
}

// WatchBuffered is Watch for a consumer that buffers events. Once the snapshot is complete, it calls flush after each
// round of events, and stops if flush returns false.
func (ls *State) WatchBuffered(ctx context.Context, prefix string, yield func(locktype.Event, error) bool, flush func() bool) {
	if err := ls.barrierUnlessStaleAllowed(ctx); err != nil {
		yield(locktype.Event{}, err)
		return
	}
	w := watcher{
		local:   ls,
		filter:  nameFilter{prefix: prefix, exact: protocol.OneLockPreferred(ctx)},
		notable: protocol.NotablePreferred(ctx),
		yield:   yield,
		wake:    make(chan struct{}, 1),
	}
	for _, g := range ls.Groups {
		g.addWatchers(+1)
		defer g.addWatchers(-1)
		s := g.changes.subscribe(w.filter, w.wake)
		defer g.changes.unsubscribe(s)
		w.cursors = append(w.cursors, groupCursor{g: g, subscription: s})
	}
	for w.step(ctx) && (w.synced < len(w.cursors) || flush()) {
	}
}

// addWatchers adjusts the group's number of watchers by delta.
func (g *Group) addWatchers(delta int) {
	g.changes.decodeMu.Lock()
	defer g.changes.decodeMu.Unlock()
	updateCount := func() (hasWatchers bool) { return g.changes.addWatchers(delta) > 0 }
	g.Machine.SetWatched(updateCount) // calls updateCount once, with the state machine's lock held
}

const (
	// WatchBatchInterval is the batching delay of a watcher while changes arrive continuously. The watcher then reads
	// many changes at a time, so applying entries is not slowed by a wakeup for each. Batching starts after
	// batchingThreshold reads in quick succession.
	WatchBatchInterval = 10 * time.Millisecond
	batchingThreshold  = 64
)

// A watcher is the state of one Watch call. It reads the changes in the caller's goroutine.
type watcher struct {
	local      *State
	filter     nameFilter
	notable    bool // the snapshot has only the notable locks: see protocol.PreferNotable
	yield      func(locktype.Event, error) bool
	wake       chan struct{} // signaled when a group has a change for this watcher
	cursors    []groupCursor // one for each group
	synced     int           // number of groups whose snapshot is complete
	lastRead   time.Time     // time of the last read
	rapidReads int           // recent reads that came within two batch intervals of the previous one
}

// A groupCursor is a watcher's position in one group's snapshot and change log.
type groupCursor struct {
	g            *Group
	subscription *subscription
	page         int // next page (hash partition) of the lock table to send; lockfsm.Pages once the snapshot is complete
}

// restart makes the watcher send a new snapshot.
func (w *watcher) restart() {
	w.synced = 0
	for i := range w.cursors {
		w.cursors[i].page = 0
	}
}

// step sends the next snapshot page or, once the snapshot is complete, waits for changes and sends them. It reports
// whether the watch continues.
func (w *watcher) step(ctx context.Context) bool {
	var ready <-chan struct{} = proc.Closed
	inSnapshot := w.synced < len(w.cursors)
	if !inSnapshot {
		w.maybeAwaitBatch(ctx)
		ready = w.wake
	}
	select {
	case <-ready:
	case <-w.local.Ctx.Done():
	case <-ctx.Done():
	}
	switch { // cancellation takes priority over ready, so that a watcher that never catches up stops too
	case w.local.Ctx.Err() != nil:
		return w.fail(w.local.Err())
	case ctx.Err() != nil:
		return w.fail(ctx.Err())
	case inSnapshot:
		return w.sendSnapshotPage(&w.cursors[w.synced])
	}
	w.recordRead()
	ok, _ := w.sendChanges()
	return ok
}

// maybeAwaitBatch sleeps until the next batch interval if changes are arriving continuously. It uses a timer, so that
// the log need not wake every watcher for each change. All watchers wake at the same instants, so the first converts
// the new changes to events and the others reuse them.
func (w *watcher) maybeAwaitBatch(ctx context.Context) {
	if w.rapidReads == batchingThreshold {
		w.local.Sleep(WatchBatchInterval-w.local.Uptime()%WatchBatchInterval, ctx.Done())
	}
}

// recordRead updates the read rate that decides whether to batch.
func (w *watcher) recordRead() {
	now := w.local.Clock.Now()
	if intervals := now.Sub(w.lastRead) / WatchBatchInterval; intervals < 2 {
		w.rapidReads = min(w.rapidReads+1, batchingThreshold)
	} else {
		w.rapidReads = max(0, w.rapidReads-int(min(intervals, batchingThreshold)))
	}
	w.lastRead = now
}

// sendChanges sends the new changes of the groups whose snapshot is complete. Its results are those of catchUp.
func (w *watcher) sendChanges() (ok, intact bool) {
	for i := range w.cursors[:w.synced] {
		r := &w.cursors[i]
		if ok, intact := w.catchUp(r, r.g.changes.takeUnread(r.subscription)); !ok || !intact {
			return ok, intact
		}
	}
	return true, true
}

// fail yields err as the final result and returns false.
func (w *watcher) fail(err error) bool {
	w.yield(locktype.Event{}, err)
	return false
}

// sendSnapshotPage sends the next page of a group's lock table. Before that, it sends the pending changes that affect
// pages the consumer already has. Pending changes to the new page need no events, since the page includes them.
func (w *watcher) sendSnapshotPage(r *groupCursor) bool {
	if ok, intact := w.sendChanges(); !ok || !intact {
		return ok
	}
	var locks []locktype.LockInfo
	var unread changeRange
	r.g.Machine.View(func(state lockfsm.View) { // View holds the state machine's lock
		unread = r.g.changes.takeUnread(r.subscription) // no entry is applied meanwhile
		namesOn := state.Names
		if w.notable {
			namesOn = state.NotableNames
		}
		names := slices.DeleteFunc(namesOn(r.page), func(name string) bool { return !w.filter.matches(name) })
		slices.Sort(names)
		locks = r.g.appendLocks(nil, state, names)
	})
	if r.page > 0 { // the consumer needs no change from before the first page, so it cannot miss one
		if ok, intact := w.catchUp(r, unread); !ok || !intact {
			return ok
		}
	}
	if r.page++; r.page == lockfsm.Pages {
		w.synced++
	}
	for part := range protocol.Chunks(locks) {
		if !w.yield(locktype.Event{Kind: locktype.EventSnapshot, Locks: part}, nil) {
			return false
		}
	}
	return w.synced < len(w.cursors) || w.yield(locktype.Event{Kind: locktype.EventSynced}, nil)
}

// catchUp sends a group's changes in the given range, except those on table pages that the snapshot has
// yet to send. ok is false if the consumer has stopped. intact is false if some changes were no longer retained;
// catchUp has then sent EventMissed and restarted the snapshot.
func (w *watcher) catchUp(r *groupCursor, unread changeRange) (ok, intact bool) {
	for unread.first < unread.end {
		events, pages, missed := r.g.changes.read(r.subscription, unread, r.g.fillOwners)
		if missed {
			w.restart()
			return w.yield(locktype.Event{Kind: locktype.EventMissed}, nil), false
		}
		unread.first += uint64(len(events))
		for i := range events {
			if int(pages[i]) < r.page && w.filter.matches(events[i].Name) && !w.yield(events[i], nil) {
				return false, true
			}
		}
	}
	return true, true
}

// fillOwners sets the Owner of each event to the display name of its session.
func (g *Group) fillOwners(events []locktype.Event) {
	owners := make(map[sessions.ID]string)
	for i := range events {
		if i == 0 || events[i].Session != events[i-1].Session {
			owners[events[i].Session] = ""
		}
	}
	g.Machine.View(func(state lockfsm.View) {
		for id := range owners {
			owners[id] = strings.Clone(state.Owner(id))
		}
	})
	for i := range events {
		events[i].Owner = owners[events[i].Session]
	}
}

// recordChangesLocked appends to the change log those effects (state machine outputs) of a log entry that watchers see.
// The caller must hold the state machine's lock.
func (g *Group) recordChangesLocked(effects []lockfsm.Effect) {
	g.changes.beginAppend(g.Machine.ViewLocked().Locks())
	defer g.changes.endAppend()
	for i := range effects {
		e := &effects[i]
		kind := eventKindOf(e)
		if kind == 0 || !g.changes.announce(e.Name) {
			continue
		}
		var permits []int
		var value string
		if (kind == locktype.EventGranted || kind == locktype.EventValue) && !e.Plain { // a plain hold has no permits or value
			permits, value = machine.PermitsAndValue(g.Machine.ViewLocked(), e.Session, e.Name, e.RequestSeq)
		}
		g.changes.add(kind, e, permits, value)
	}
}

// eventKindOf returns the kind of event that reports an effect, or 0 if watchers do not see the effect.
func eventKindOf(e *lockfsm.Effect) locktype.EventKind {
	switch e.Kind {
	case lockfsm.Refused:
		if wasQueued := e.N > 0; wasQueued {
			return locktype.EventLeft
		}
	case lockfsm.Granted:
		return locktype.EventGranted
	case lockfsm.Released:
		return locktype.EventReleased
	case lockfsm.RetainedForMinHold: // the lock was released, but stays held until its minimum hold time elapses
		return locktype.EventKept
	case lockfsm.Lost:
		return locktype.EventLost
	case lockfsm.Queued:
		return locktype.EventQueued
	case lockfsm.Dequeued:
		return locktype.EventLeft
	case lockfsm.Downgraded:
		return locktype.EventDowngraded
	case lockfsm.Resized:
		return locktype.EventResized
	case lockfsm.ValuePublished: // the holder published a new value
		return locktype.EventValue
	case lockfsm.TokenChanged:
		// A hold has a new token. Either its process cached the lock and has now reported the last token that it
		// granted locally, or a restarted client resumed the hold. The public API reports both cases as EventSettled.
		return locktype.EventSettled
	}
	return 0
}
