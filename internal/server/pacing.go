package server

import (
	"time"

	"github.com/benbjohnson/clock"
)

const (
	// pacingEpoch is the interval over which the load of clients is counted.
	pacingEpoch = 250 * time.Millisecond
	// maxPause is the pause between two bundles from fullLoad entries in an epoch on. It is shorter below that.
	maxPause, fullLoad = time.Millisecond, 200
	// minPacedClients is from how many active clients bundles are paced.
	minPacedClients = 16
)

// A pacer lets the bundles of a replica grow with the load. A round of the log costs far more than its entries, and clients that
// call independently of each other keep rounds running back to back, however few calls each has. So one bundle is in flight
// at a time, and a pause follows it. Callers in a closed loop would only wait longer, so nothing is held back once half of
// the active clients wait. Env.Mu guards it.
type pacer struct {
	epoch   int64 // the present one, from 1
	counted load  // in it so far
	last    load  // in the one before

	timer   *clock.Timer // ends the pause
	pausing bool
}

type load struct{ entries, clients int }

// count notes an entry of a client. seen is the epoch of that client's last one.
func (p *pacer) count(now time.Duration, seen *int64) {
	if epoch := int64(now/pacingEpoch) + 1; epoch != p.epoch {
		if p.last = p.counted; epoch != p.epoch+1 {
			p.last = load{}
		}
		p.epoch, p.counted = epoch, load{}
	}
	if p.counted.entries++; *seen != p.epoch {
		*seen = p.epoch
		p.counted.clients++
	}
}

// holdsBack reports whether so many waiting entries are to wait for more.
func (p *pacer) holdsBack(waiting int) bool {
	return p.last.clients >= minPacedClients && 2*waiting < p.last.clients
}

// pause is how long the next bundle waits after the last was applied.
func (p *pacer) pause() time.Duration {
	return maxPause * time.Duration(min(p.last.entries, fullLoad)) / fullLoad
}
