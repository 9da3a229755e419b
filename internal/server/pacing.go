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
// makes few calls. The pacer therefore allows one bundle in flight at a time, followed by a delay. A delay would only
// slow down callers that wait for each response before their next request, so there is none once half of the active
// clients are waiting. The server's mutex guards the pacer.
type pacer struct {
	interval int64 // the number of the current interval, starting at 1
	current  load  // the load so far in the current interval
	previous load  // the load in the previous interval

	timer    *clock.Timer // ends the delay
	delaying bool
}

type load struct{ entries, clients int }

// record counts an entry from a client. lastActive is the interval of that client's previous entry, and is updated.
func (p *pacer) record(now time.Duration, lastActive *int64) {
	if interval := int64(now/pacingInterval) + 1; interval != p.interval {
		if p.previous = p.current; interval != p.interval+1 {
			p.previous = load{}
		}
		p.interval, p.current = interval, load{}
	}
	if p.current.entries++; *lastActive != p.interval {
		*lastActive = p.interval
		p.current.clients++
	}
}

// shouldDelay reports whether to wait for more entries, given the number that are already waiting.
func (p *pacer) shouldDelay(waiting int) bool {
	return p.previous.clients >= minPacedClients && 2*waiting < p.previous.clients
}

// delay returns how long the next bundle waits after the previous bundle was applied.
func (p *pacer) delay() time.Duration {
	return maxBundleDelay * time.Duration(min(p.previous.entries, fullLoad)) / fullLoad
}
