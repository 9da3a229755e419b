package local

import "github.com/quorumlock/quorumlock/internal/state/lockfsm"

// Only tests use this file. It is not a test file, because the tests in nodetest are another package.

// WatchState is what a group does for watchers. It is zero while there are none.
type WatchState struct {
	Watchers int
	Filters  int  // distinct prefixes and names that are watched
	Retains  bool // changes are kept
	Effects  bool // the state machine reports what only watchers need
}

// An IndexState is a sorted index of names that lists share.
type IndexState struct {
	Names   int
	Tracked func() bool // whether group 0 still notes new names for this very index; it discards them
}

// ProbeTimers is how many times of holds a replica counts in a group, and how many entries their heap has.
func ProbeTimers(ls *State, group int) (noted, queued int) {
	ls.Mu.Lock()
	defer ls.Mu.Unlock()
	return len(ls.Groups[group].timers.byID), len(ls.Groups[group].timers.heap)
}

// ProbeKeptChanges is how many changes a group keeps for watchers that lag, while few locks are in use.
func ProbeKeptChanges(ls *State, group int) uint64 { return ls.Groups[group].changes.minRetained }

// ProbeWatching is the WatchState of a group.
func ProbeWatching(ls *State, group int) (w WatchState) {
	g := ls.Groups[group]
	g.Machine.View(func(lockfsm.View) {
		g.changes.mu.Lock()
		defer g.changes.mu.Unlock()
		w = WatchState{int(g.changes.watchers.Load()), len(g.changes.subscriptions.topics), g.changes.segments != nil, g.Machine.WatchedLocked()}
	})
	return w
}

// ProbeWakeups is how often a change has woken a watcher.
func ProbeWakeups(ls *State) (wakeups int) {
	for _, g := range ls.Groups {
		g.changes.mu.Lock()
		wakeups += g.changes.subscriptions.wakeups
		g.changes.mu.Unlock()
	}
	return wakeups
}

// ProbeIndexes are a node's indexes, by prefix.
func ProbeIndexes(ls *State) map[string]IndexState {
	ls.indexes.mu.Lock()
	defer ls.indexes.mu.Unlock()
	all := make(map[string]IndexState)
	for _, x := range ls.indexes.all {
		all[x.prefix] = IndexState{x.names.Len(), func() (ok bool) {
			_, _, ok = ls.Groups[0].Machine.Drain(x.trackers[0])
			return ok
		}}
	}
	return all
}
