package members

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// This file decides when a replica is so much slower than another that it hands its duties over. No lock depends on the decision.
// The argument is in docs/design/starvation.md.

const (
	// slowerBy is how many times the delay of a peer a replica must have.
	slowerBy = 4
	// A replica rests for so many LossTimeouts after a hand-over. The time doubles with each that follows soon.
	minRest, maxRest = 10, 80
)

// A DelayWatch measures the delays of this replica, and compares them with those that the others report.
type DelayWatch struct {
	*proc.Env
	local *local.Replica
	dir   string
	probe *readProbe
	// Outpaced rings after each sample while Slow holds.
	Outpaced proc.Broadcast

	mu       sync.Mutex // nothing is called with it held
	syncSum  time.Duration
	syncs    int // since the last sample
	syncTime proc.DelayFilter
	own      raft.Delays                 // medians
	peers    map[uint64]raft.DelayReport // that are not outdated; never changed
	slow     proc.Hysteresis

	restBackoff     backoff.Exponential
	rest, restUntil time.Duration // as Env.Age counts, as is handedAt
	handed          raft.Duty     // since it began to rest
	handedAt        time.Duration
	relievedOf      raft.Duty
}

// Synced is called by the engine after each write to the log.
func (w *DelayWatch) Synced(took time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.syncSum, w.syncs = w.syncSum+took, w.syncs+1
}

// loop samples seldom while all is well, since an idle replica wakes for each sample. onChange is called when Slow has changed.
func (w *DelayWatch) loop(onChange func(slow bool)) {
	var stall time.Duration
	for pause := w.LossTimeout() / 6; w.SleepAndSample(pause); {
		before := stall
		stall = w.stall()
		w.logStall(before, stall)
		peers := w.local.Host().Delays()
		maps.DeleteFunc(peers, func(id uint64, r raft.DelayReport) bool {
			return id == w.ReplicaID() || r.Age > 2*w.LossTimeout()+w.Scheduling.Allowance(4)
		})
		report, changed := w.observe(w.Scheduling.Delays(), peers, pause, w.Age())
		report.Stall, report.ReadStall = stall, w.probe.stall()
		w.local.Host().ReportDelays(report)
		if changed {
			onChange(w.Slow())
		}
		if w.Slow() {
			w.Outpaced.Notify()
		}
		if pause = w.LossTimeout() / 6; report.Total() >= proc.StarvedAbove {
			pause = w.LossTimeout() / 15
		}
	}
}

// observe takes a sample. It returns what the others are to be told, and whether Slow has changed. A replica judges itself by its
// medians, and reports its upper values: so noise speaks against a hand-over on both sides.
func (w *DelayWatch) observe(scheduling *proc.DelayFilter, peers map[uint64]raft.DelayReport, pause, now time.Duration) (report raft.Delays, changed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	synced := w.syncs > 0
	if synced {
		w.syncTime.Add(w.syncSum / time.Duration(w.syncs))
		w.syncSum, w.syncs = 0, 0
	}
	w.own, w.peers = raft.Delays{Scheduling: scheduling.Median(), Sync: w.syncTime.Median()}, peers
	outpaced := len(w.fasterLocked(raft.DutyLeader|raft.DutySlots)) > 0
	if synced || !outpaced || w.own.Scheduling >= proc.StarvedAbove { // else only old syncs say so
		changed = w.slow.Observe(outpaced, proc.Evidence(pause, w.own.Scheduling), w.SustainTime())
	}
	switch {
	case now >= w.restUntil:
		w.handed, w.relievedOf = 0, 0
	case outpaced:
		w.restUntil = now + w.rest
	case now-w.handedAt <= w.LossTimeout():
		w.relievedOf = w.handed
	}
	return raft.Delays{Scheduling: scheduling.Upper(), Sync: w.syncTime.Upper(), Resting: now < w.restUntil, RelievedOf: w.relievedOf}, changed
}

// fasterLocked returns the peers that are not starved, and would do one of some duties much faster. Slots need no disk.
func (w *DelayWatch) fasterLocked(duties raft.Duty) (ids []uint64) {
	muchSlower := func(own, other time.Duration) bool { return own >= proc.StarvedAbove && own >= slowerBy*other }
	for id, r := range w.peers {
		leads := duties&raft.DutyLeader != 0 && muchSlower(w.own.Total(), r.Total())
		owns := duties&raft.DutySlots != 0 && muchSlower(w.own.Scheduling, r.Scheduling)
		if r.Scheduling < proc.StarvedAbove && (leads || owns) {
			ids = append(ids, id)
		}
	}
	return ids
}

// Slow reports whether this replica has been much slower than a peer for SustainTime.
func (w *DelayWatch) Slow() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.slow.On
}

// Heirs returns to which candidates a duty is to be handed now, in their order, but those that rest last. There are none if the duty
// itself has just slowed another replica: it would slow the next one too.
func (w *DelayWatch) Heirs(duty raft.Duty, candidates []uint64) []uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.slow.On {
		return nil
	}
	for _, r := range w.peers {
		if r.RelievedOf&duty != 0 {
			return nil
		}
	}
	faster := w.fasterLocked(duty)
	heirs := slices.DeleteFunc(slices.Clone(candidates), func(id uint64) bool { return !slices.Contains(faster, id) })
	sortLast(heirs, func(id uint64) bool { return w.peers[id].Resting })
	return heirs
}

// HandedOver notes that this replica has given up a duty because it is slow.
func (w *DelayWatch) HandedOver(duty raft.Duty) {
	now := w.Age()
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case now < w.restUntil: // another duty, for the same reason
	case w.rest > 0 && now < w.restUntil+maxRest*w.LossTimeout():
		w.rest = w.restBackoff.Next()
	default:
		w.restBackoff = backoff.Exponential{Min: minRest * w.LossTimeout(), Max: maxRest * w.LossTimeout()}
		w.rest = w.restBackoff.Next()
	}
	w.restUntil, w.handed, w.handedAt = now+w.rest, w.handed|duty, now
}

// Avoided reports whether a replica, this one too, is starved or rests. One that reports nothing is not.
func (w *DelayWatch) Avoided(id uint64) bool {
	now := w.Age()
	w.mu.Lock()
	defer w.mu.Unlock()
	if id == w.ReplicaID() {
		return w.own.Scheduling >= proc.StarvedAbove || now < w.restUntil
	}
	return w.peers[id].Scheduling >= proc.StarvedAbove || w.peers[id].Resting
}

// AvoidedLast moves the replicas that are Avoided to the end, and keeps the order otherwise.
func (w *DelayWatch) AvoidedLast(ids []uint64) { sortLast(ids, w.Avoided) }

func sortLast(ids []uint64, last func(uint64) bool) {
	rank := make(map[uint64]int)
	for _, id := range ids {
		if last(id) {
			rank[id] = 1
		}
	}
	slices.SortStableFunc(ids, func(a, b uint64) int { return cmp.Compare(rank[a], rank[b]) })
}

// Own returns the delays of this replica.
func (w *DelayWatch) Own() raft.Delays {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.own
}

// stalled returns an error if a peer runs but serves nothing, by its own last report.
func (w *DelayWatch) stalled(id uint64) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return stallError(w.peers[id].Delays)
}

var errStarved = errors.New("it is starved of CPU")

func stallError(d raft.Delays) error {
	switch {
	case d.Stall > 0:
		return fmt.Errorf("its disk is stalled: a write has not completed for %v", roundStall(d.Stall))
	case d.ReadStall > 0:
		return fmt.Errorf("%w, and has served no read for %v", errStarved, roundStall(d.ReadStall))
	}
	return nil
}
