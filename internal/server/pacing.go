package server

import (
	"time"

	"github.com/benbjohnson/clock"
)

const (
	// pacingInterval is the interval over which client load is measured.
	pacingInterval = 250 * time.Millisecond
	// maxBundleDelay is the delay between two bundles at fullLoad or more entries per interval. At a lower load the
	// delay is proportionally shorter.
	maxBundleDelay, fullLoad = time.Millisecond, 200
	// minPacedClients is the number of active clients at which pacing starts.
	minPacedClients = 16
)

// A pacer makes bundles (log entries that combine the entries of several clients) grow with the load. A Raft round
// costs far more than the entries in it, and many independent clients keep rounds running back to back even if each
// makes few calls. The pacer therefore allows one bundle in flight at a time, followed by a delay. The delay is skipped
// when the queue holds at least half as many entries as there are active clients. Clients typically await each response
// before their next request, so at least half of them are then blocked. Waiting for the rest could at most double the
// bundle, and would slow down the blocked clients. The server's mutex guards the pacer.
type pacer struct {
	interval int64 // the number of the current interval, starting at 1
	current  load  // the load so far in the current interval
	previous load  // the load in the previous interval

	timer    *clock.Timer // ends the delay
	delaying bool
}

type load struct{ entries, clients int }

// countEntry counts an entry from a client. lastInterval is the interval of that client's previous entry, and is
// updated.
func (p *pacer) countEntry(now time.Duration, lastInterval *int64) {
	if interval := int64(now/pacingInterval) + 1; interval != p.interval {
		if p.previous = p.current; interval != p.interval+1 {
			p.previous = load{}
		}
		p.interval, p.current = interval, load{}
	}
	if p.current.entries++; *lastInterval != p.interval {
		*lastInterval = p.interval
		p.current.clients++
	}
}

// shouldDelay reports whether to wait for more entries, given the number that are already queued.
func (p *pacer) shouldDelay(queued int) bool {
	return p.previous.clients >= minPacedClients && 2*queued < p.previous.clients
}

// delay returns how long the next bundle waits after the previous bundle was applied.
func (p *pacer) delay() time.Duration {
	return maxBundleDelay * time.Duration(min(p.previous.entries, fullLoad)) / fullLoad
}
