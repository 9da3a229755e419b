package quorumlock

import "github.com/quorumlock/quorumlock/internal/lockfsm"

// This file shows the tests in other packages what the API hides. Nothing else calls it.

// watchState is what a group does for watchers. It is zero while there are none.
type watchState struct {
	Watchers int
	Ring     bool // changes are kept
	Effects  bool // the state machine reports what only watchers need
}

// An indexState is a sorted index of names that lists share.
type indexState struct {
	Names   int
	Tracked func() bool // whether group 0 still notes new names for this very index; it discards them
}

// probeTimers is how many times of holds a replica counts in a group, and how many entries their heap has.
func probeTimers(n *localState, group int) (noted, queued int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.groups[group].timers.at), len(n.groups[group].timers.next)
}

// probeKeptChanges is how many changes a group keeps for watchers that lag.
func probeKeptChanges(n *localState, group int) uint64 { return n.groups[group].changes.kept }

// probeWatching is the watchState of a group.
func probeWatching(n *localState, group int) (w watchState) {
	g := n.groups[group]
	g.fsm.view(func(lockfsm.View) {
		w = watchState{int(g.changes.watchers.Load()), g.changes.ring != nil, g.fsm.watchedLocked()}
	})
	return w
}

// probeIndexes are a node's indexes, by prefix.
func probeIndexes(n *localState) map[string]indexState {
	n.indexes.mu.Lock()
	defer n.indexes.mu.Unlock()
	all := make(map[string]indexState)
	for _, x := range n.indexes.all {
		all[x.prefix] = indexState{x.names.len, func() (ok bool) {
			_, _, ok = n.groups[0].fsm.drain(x.trackers[0])
			return ok
		}}
	}
	return all
}
