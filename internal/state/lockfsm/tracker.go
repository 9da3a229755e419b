package lockfsm

import (
	"slices"
	"strings"
)

// A Tracker collects the names with a prefix that come into use, so that an index of names
// can be kept current without scanning the table again. It decides nothing, and no effect or
// snapshot shows it.
type Tracker struct {
	prefix string
	names  []string
}

// minTracked is how many names the trackers of an empty table may hold together.
const minTracked = 1 << 14

// Track starts a tracker, which the caller ends with Untrack.
func (f *FSM) Track(prefix string) *Tracker {
	k := &Tracker{prefix: prefix}
	f.table.trackers = append(f.table.trackers, k)
	return k
}

// Drain returns the names that came into use since the last call, in no order. Some may be
// repeated, or free again. It reports false if names may be missing, because the tracker was
// ended, overflowed, or belongs to a state that a snapshot has replaced.
func (f *FSM) Drain(k *Tracker) (names []string, ok bool) {
	t := &f.table
	if !slices.Contains(t.trackers, k) {
		return nil, false
	}
	names, k.names = k.names, nil
	t.tracked -= len(names)
	return names, true
}

// Untrack ends a tracker. It is idempotent.
func (f *FSM) Untrack(k *Tracker) {
	f.Drain(k)
	f.table.trackers = slices.DeleteFunc(f.table.trackers, func(other *Tracker) bool { return other == k })
}

// track tells the trackers of a name that is entered in the table. They all end once they
// hold about half as many names as the table: by then a new scan costs little more than
// the backlog would.
func (t *table) track(name string) {
	for _, k := range t.trackers {
		if strings.HasPrefix(name, k.prefix) {
			k.names = append(k.names, strings.Clone(name))
			t.tracked++
		}
	}
	if t.tracked > minTracked+t.n/2 {
		for _, k := range t.trackers {
			k.names = nil
		}
		t.trackers, t.tracked = nil, 0
	}
}
