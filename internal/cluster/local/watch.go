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
)

// Watch implements protocol.Reader.
func (ls *State) Watch(ctx context.Context, prefix string, yield func(locktype.Event, error) bool) {
	ls.WatchBuffered(ctx, prefix, yield, func() bool { return true })
}

// WatchBuffered is Watch for a reader that buffers. It calls told after each look at the changes that come once the snapshot
// is complete, and ends if that returns false.
func (ls *State) WatchBuffered(ctx context.Context, prefix string, yield func(locktype.Event, error) bool, told func() bool) {
	if err := ls.consultFor(ctx); err != nil {
		yield(locktype.Event{}, err)
		return
	}
	w := watcher{local: ls, prefix: prefix, yield: yield}
	for _, g := range ls.Groups {
		g.watched(+1)
		defer g.watched(-1)
		w.readers = append(w.readers, logReader{g: g})
	}
	w.restart()
	for w.step(ctx) && (w.shown < len(w.readers) || told()) {
	}
}

// watched counts those who watch.
func (g *Group) watched(by int) {
	g.changes.telling.Lock()
	defer g.changes.telling.Unlock()
	g.Machine.SetWatched(func() bool { return g.changes.count(by) > 0 })
}

const (
	// ReadPace is how long a reader waits for company of a change when changes come
	// in a stream: it then reads many at a time, and the log is not slowed by its
	// waking up for each. promptReads is after how many reads that follow each other
	// faster it takes them for a stream.
	ReadPace    = 10 * time.Millisecond
	promptReads = 64
)

// A watcher is one who watches. It reads the changes in its caller's goroutine.
type watcher struct {
	local   *State
	prefix  string
	yield   func(locktype.Event, error) bool
	readers []logReader // of all groups
	shown   int         // how many groups were shown whole
	read    time.Time   // when it read last
	hasty   int         // how many reads were less than two paces after the one before
}

// A logReader reads the changes of one group.
type logReader struct {
	g    *Group
	next uint64 // the change to be read next
	page int    // the page of the table to be shown next; lockfsm.Pages once all were
}

func (w *watcher) restart() {
	w.shown = 0
	for i := range w.readers {
		r := &w.readers[i]
		r.page, r.next = 0, r.g.changes.end()
	}
}

// step shows a page, or the changes of those that were shown, and reports whether
// it goes on.
func (w *watcher) step(ctx context.Context) bool {
	var more <-chan struct{} = proc.Closed
	showing := w.shown < len(w.readers)
	if !showing {
		w.gather(ctx)
		more = w.news()
	}
	select {
	case <-more:
	case <-w.local.Ctx.Done():
	case <-ctx.Done():
	}
	switch { // a reader with always more to read ends too
	case w.local.Ctx.Err() != nil:
		return w.last(w.local.Err())
	case ctx.Err() != nil:
		return w.last(ctx.Err())
	case showing:
		return w.show(&w.readers[w.shown])
	}
	w.reads()
	goesOn, _ := w.follow()
	return goesOn
}

// gather lets changes gather when they come in a stream. It does not wait to be woken by them: the
// log would have to wake each reader again and again. All readers read at the same moments, so the
// first one turns all new changes into events, and the others find them made.
func (w *watcher) gather(ctx context.Context) {
	if w.hasty == promptReads {
		w.local.Sleep(ReadPace-w.local.Age()%ReadPace, ctx.Done())
	}
}

// reads notes that the watcher reads now.
func (w *watcher) reads() {
	now := w.local.Clock.Now()
	if paces := now.Sub(w.read) / ReadPace; paces < 2 {
		w.hasty = min(w.hasty+1, promptReads)
	} else {
		w.hasty = max(0, w.hasty-int(min(paces, promptReads)))
	}
	w.read = now
}

// news returns a channel that is closed once there is a change to be read.
func (w *watcher) news() <-chan struct{} {
	behind := func() bool {
		return slices.ContainsFunc(w.readers, func(r logReader) bool { return r.next < r.g.changes.end() })
	}
	if behind() {
		return proc.Closed
	}
	rung := w.local.Changed.Wait()
	if behind() {
		return proc.Closed
	}
	return rung
}

// follow tells what changed in the groups that were shown whole.
func (w *watcher) follow() (goesOn, whole bool) {
	for i := range w.readers[:w.shown] {
		r := &w.readers[i]
		if goesOn, whole := w.catchUp(r, r.g.changes.end()); !goesOn || !whole {
			return goesOn, whole
		}
	}
	return true, true
}

func (w *watcher) last(err error) bool {
	w.yield(locktype.Event{}, err)
	return false
}

// show reads a page of the table. What changed on it before is in it, and what
// changed on earlier pages is told first.
func (w *watcher) show(r *logReader) bool {
	if goesOn, whole := w.follow(); !goesOn || !whole {
		return goesOn
	}
	var locks []locktype.LockInfo
	var end uint64
	r.g.Machine.View(func(state lockfsm.View) {
		end = r.g.changes.end() // no entry is applied meanwhile
		for _, name := range state.Names(r.page) {
			if strings.HasPrefix(name, w.prefix) {
				locks = append(locks, r.g.describeLocked(state, state.Queue(name)))
			}
		}
	})
	if goesOn, whole := w.catchUp(r, end); !goesOn || !whole {
		return goesOn
	}
	if r.page++; r.page == lockfsm.Pages {
		w.shown++
	}
	slices.SortFunc(locks, func(a, b locktype.LockInfo) int { return strings.Compare(a.Name, b.Name) })
	for part := range protocol.Chunks(locks) {
		if !w.yield(locktype.Event{Kind: locktype.EventSnapshot, Locks: part}, nil) {
			return false
		}
	}
	return w.shown < len(w.readers) || w.yield(locktype.Event{Kind: locktype.EventSynced}, nil)
}

// catchUp tells a group's changes before end on the pages that were shown. If some of
// them are kept no more, the snapshot is not whole, and begins anew.
func (w *watcher) catchUp(r *logReader, end uint64) (goesOn, whole bool) {
	for r.next < end {
		events, onPages, missed := r.g.changes.read(r.next, end, r.g.nameOwners)
		if missed {
			w.restart()
			return w.yield(locktype.Event{Kind: locktype.EventMissed}, nil), false
		}
		r.next += uint64(len(events))
		for i := range events {
			if int(onPages[i]) < r.page && strings.HasPrefix(events[i].Name, w.prefix) && !w.yield(events[i], nil) {
				return false, true
			}
		}
	}
	return true, true
}

// nameOwners fills in whose sessions some events are about.
func (g *Group) nameOwners(events []locktype.Event) {
	owners := ownersOf(events)
	g.Machine.View(func(state lockfsm.View) {
		for id := range owners {
			owners[id] = strings.Clone(state.Owner(id))
		}
	})
	for i := range events {
		events[i].Owner = owners[events[i].Session]
	}
}

// noticeLocked notes what an entry did that watchers are told. The state machine's lock
// is held.
func (g *Group) noticeLocked(effects []lockfsm.Effect) {
	g.changes.begin()
	defer g.changes.done()
	for i := range effects {
		e := &effects[i]
		kind := eventOf(e)
		if kind == 0 {
			continue
		}
		var slots []int
		var value string
		if (kind == locktype.EventGranted || kind == locktype.EventValue) && !e.Plain {
			slots, value = machine.PermitsAndValue(g.Machine.ViewLocked(), e.Session, e.Name, e.Hold)
		}
		g.changes.add(kind, e, slots, value)
	}
}

// eventOf returns the kind of event that tells an effect, or 0 if none does.
func eventOf(e *lockfsm.Effect) locktype.EventKind {
	switch e.Kind {
	case lockfsm.Refused:
		if e.N > 0 {
			return locktype.EventLeft
		}
	case lockfsm.Granted:
		return locktype.EventGranted
	case lockfsm.Released:
		return locktype.EventReleased
	case lockfsm.Kept:
		return locktype.EventKept
	case lockfsm.Lost:
		return locktype.EventLost
	case lockfsm.Queued:
		return locktype.EventQueued
	case lockfsm.Left:
		return locktype.EventLeft
	case lockfsm.Downgraded:
		return locktype.EventDowngraded
	case lockfsm.Resized:
		return locktype.EventResized
	case lockfsm.Published:
		return locktype.EventValue
	case lockfsm.Settled:
		return locktype.EventSettled
	}
	return 0
}
