package spread

import (
	"slices"
	"time"
)

// A ceiling finds how many keys a member may take: twice an even share. Otherwise the first process to start or to
// recover would take all keys, and might collapse under them.
//
// The share also counts the processes that are away, which means that they accept no keys. It counts each for
// ceilingPatience only, since some processes never join the spread.
type ceiling struct {
	// awaySince[i] is since when more than i processes have been away. Processes that are not members have no names.
	awaySince []time.Time
}

// find returns the ceiling for the free keys of a round, and when it has last stopped waiting for a process.
func (c *ceiling) find(r *round) (limit int, raisedAt time.Time) {
	keys := r.allKeys()
	processes := r.countProcesses()
	present := slices.DeleteFunc(allReceivers(r.members), func(m *holding) bool { return m.report.Keys*processes < keys })
	away := max(processes-len(present), 0)
	c.awaySince = c.awaySince[:min(len(c.awaySince), away)]
	for len(c.awaySince) < away {
		c.awaySince = append(c.awaySince, r.now)
	}
	for _, since := range c.awaySince {
		if len(r.view.freeSince) == 0 || !r.isDueElseReplan(r.endOfWaitForOthers(since)) {
			break
		}
		processes--
		raisedAt = r.endOfWaitForOthers(since)
	}
	return twiceAShare(keys, processes), raisedAt
}

func twiceAShare(keys, members int) int {
	members = max(members, 1)
	return (2*keys + members - 1) / members
}

// allKeys returns the number of keys in the spread. It exceeds this member's list if the lists differ.
func (r *round) allKeys() int {
	keys := totalKeys(r.members) + len(r.view.freeSince)
	for key := range r.local.Claims {
		if _, isFree := r.view.freeSince[key]; isFree { // the holding of this member has it too
			keys--
		}
	}
	return max(r.local.List.Len(), keys)
}

// countProcesses returns the number of processes that run keys, or may soon do so.
func (r *round) countProcesses() int {
	stopping := len(inState(r.members, Stopping))
	skipped := len(accepting(r.members)) - len(allReceivers(r.members))
	if r.local.Processes == 0 {
		return len(r.members) - stopping - skipped
	}
	// A process that keeps starting empty leaves several young members behind, until their sessions expire.
	young := len(inState(r.members, New, Restarted))
	return max(r.local.Processes-stopping-skipped, len(r.members)-stopping-young)
}

// endOfWaitForOthers returns when ceilingPatience has passed since a time, and since this member began to accept keys.
// After an outage, the others may recover a little later.
func (r *round) endOfWaitForOthers(since time.Time) time.Time {
	return latest(since, r.local.AcceptingSince).Add(ceilingPatience)
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
