package lockfsm

import (
	"slices"
	"strings"
)

// A Tracker collects the lock names with a given prefix that come into use, so that an index of names can stay current
// without rescanning the table. Trackers do not affect the state, effects or snapshots.
type Tracker struct {
	prefix string
	names  []string
}

// baseTrackLimit is the constant part of the limit on the names that all trackers together may buffer. The rest of the
// limit grows with the table: see track.
const baseTrackLimit = 1 << 14

// Track starts a tracker. The caller must stop it with Untrack.
func (f *FSM) Track(prefix string) *Tracker {
	k := &Tracker{prefix: prefix}
	f.table.trackers = append(f.table.trackers, k)
	return k
}

// Drain returns the names that came into use since the last call, in no particular order. A name may appear twice, and
// its lock may have been released since. Drain returns false if names may be missing, because the tracker was stopped,
// overflowed, or belongs to a state that a snapshot has replaced.
func (f *FSM) Drain(k *Tracker) (names []string, ok bool) {
	t := &f.table
	if !slices.Contains(t.trackers, k) {
		return nil, false
	}
	names, k.names = k.names, nil
	t.tracked -= len(names)
	return names, true
}

// Untrack stops a tracker. It is idempotent.
func (f *FSM) Untrack(k *Tracker) {
	f.Drain(k)
	f.table.trackers = slices.DeleteFunc(f.table.trackers, func(other *Tracker) bool { return other == k })
}

// track passes a newly inserted name to the trackers. It stops them all once they buffer about half as many names as
// the table has, because a new scan then costs little more than the backlog.
func (t *table) track(name string) {
	for _, k := range t.trackers {
		if strings.HasPrefix(name, k.prefix) {
			k.names = append(k.names, strings.Clone(name))
			t.tracked++
		}
	}
	if t.tracked > baseTrackLimit+t.numLocks/2 {
		for _, k := range t.trackers {
			k.names = nil
		}
		t.trackers, t.tracked = nil, 0
	}
}
