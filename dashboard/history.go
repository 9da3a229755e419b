package dashboard

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	pollInterval  = 5 * time.Second  // time between two polls of the node's status
	maxSampleSpan = 8 * pollInterval // longest time that one point of a chart covers
	maxSamples    = 90               // one hour at maxSampleSpan
	maxChanges    = 4096             // lock changes kept; trimmed when there are twice as many
	maxEvents     = 100              // limit for each of clusterEvents and losses
	// Lock changes are recorded only below these limits. At higher rates the history would cover only an instant, and
	// the watch would slow down the replica.
	maxChangeRate   = 2000 // per second
	maxWatchedLocks = 100_000
)

// A history records recent cluster activity for the dashboard: samples of the last hour for the charts, recent lock
// changes, and the notable events that the overview page lists.
type history struct {
	node *quorumlock.Node

	mu            sync.Mutex
	lastStatus    quorumlock.Status    // status at the last poll
	lastLatencies quorumlock.Histogram // histogram of acquire latencies at the last poll
	lastPoll      time.Time
	wasReady      bool           // the node has been ready, so a change of its health is no longer part of its start
	terms         map[int]uint64 // term of the last known leader of each group
	samples       []sample
	sampleSpan    time.Duration // time that each sample should cover
	clusterEvents []api.Change  // leader and health changes
	losses        []api.Change  // lost locks
	changes       []api.Change  // all lock changes
	completeSince time.Time     // time from which no lock change is missing; zero unless a watch is running and in sync
	owners        ownerCache
	elections     map[string]bool // the locks whose holder publishes a value, according to the watch
	contended     uint64          // requests that the watch has seen queue since the last poll, without standbys
	watching      bool
	changeBudget  int // how many more changes may be recorded before the next poll; the watch stops at 0
}

// startHistory starts recording the history of a node. Recording stops when the node closes.
func startHistory(node *quorumlock.Node) *history {
	h := &history{node: node, sampleSpan: pollInterval, terms: make(map[int]uint64), owners: make(ownerCache), elections: make(map[string]bool)}
	h.pollPeriodically()
	return h
}

// A sample summarizes the activity of the whole cluster in one interval.
type sample struct {
	start                      time.Time
	duration                   time.Duration
	grants, queuedAcquires     uint64  // locks granted, and requests that had to queue
	peakWaiters, leaderChanges int     // peak number of waiters, and leader changes
	latency                    buckets // of this process's acquires only: the Raft log does not record when others started theirs
}

// pollPeriodically polls now, and then every pollInterval until the node stops.
func (h *history) pollPeriodically() {
	if h.poll() {
		time.AfterFunc(pollInterval, h.pollPeriodically)
	}
}

// poll records what has changed since the last poll, and starts the watch if the load is low enough. It reports whether
// polling should continue.
func (h *history) poll() (ok bool) {
	s, now := h.node.Status(), time.Now()
	if s.Err != nil || !hasClusterStats(s) {
		return false
	}
	latencies := h.node.Stats().Waits // histogram of the time from an acquire to its grant
	names := knownInstances(h.node).Names
	h.mu.Lock()
	defer h.mu.Unlock()
	rate := 0.0
	if prev, cur := healthOf(h.lastStatus), healthOf(s); h.wasReady && prev.Level != cur.Level {
		h.recordNotableLocked(api.Change{Kind: cur.Level, At: now, Cause: cur.Text})
	}
	h.wasReady = h.wasReady || s.Ready
	if h.lastStatus.Ready { // a replica that is not ready may be replaying old changes from the log
		d := h.sampleLocked(s, now, names)
		d.latency = buckets(latencies.Counts).minus(h.lastLatencies.Counts)
		rate = float64(d.grants+d.queuedAcquires) / d.duration.Seconds()
		if h.watching { // the counters include standbys, which matter little at a rate that stops the watch
			d.queuedAcquires = h.contended
		}
		h.addSampleLocked(d)
	}
	h.lastStatus, h.lastLatencies, h.lastPoll, h.contended = s, latencies, now, 0
	h.changeBudget = int(maxChangeRate * pollInterval / time.Second)
	// rate omits releases and other changes, so the watch starts only well below the limit.
	if s.Ready && !h.watching && rate < maxChangeRate/4 && countLocks(s) <= maxWatchedLocks {
		h.watching = true
		go h.watch()
	}
	return true
}

// hasClusterStats reports whether s has the counters of the Raft groups. A remote client has none. An instance that hosts
// no replica is a client too, but gets them from the leader, along with the voters.
func hasClusterStats(s quorumlock.Status) bool { return !s.Client || s.Voters != nil }

// sampleLocked returns the activity since the last poll, and records leader changes. The caller must hold h.mu.
func (h *history) sampleLocked(s quorumlock.Status, now time.Time, names map[uint64]string) sample {
	d := sample{start: h.lastPoll, duration: max(now.Sub(h.lastPoll), time.Millisecond)}
	for i, g := range s.Groups {
		prev := h.lastStatus.Groups[i]
		d.grants, d.queuedAcquires, d.peakWaiters = d.grants+g.Grants-prev.Grants, d.queuedAcquires+g.Queued-prev.Queued, d.peakWaiters+g.Waiting
		if g.Leader == 0 || h.terms[i] == g.Term {
			continue
		}
		if h.terms[i] != 0 {
			d.leaderChanges++
			c := api.Change{Kind: "leader", At: now, Cause: processName(g.Leader, names[g.Leader]) + " became Raft leader"}
			if len(s.Groups) > 1 {
				c.Cause += fmt.Sprintf(" of group %d", i)
			}
			h.recordNotableLocked(c)
		}
		h.terms[i] = g.Term
	}
	return d
}

// addSampleLocked appends d, or merges it into the last sample if that covers less than sampleSpan. Samples start
// short. When there are too many, they are merged in pairs and sampleSpan doubles, up to maxSampleSpan. The caller must
// hold h.mu.
func (h *history) addSampleLocked(d sample) {
	if n := len(h.samples); n > 0 && h.samples[n-1].duration < h.sampleSpan {
		h.samples[n-1] = h.samples[n-1].merge(d)
		return
	}
	h.samples = append(h.samples, d)
	if len(h.samples) > maxSamples && h.sampleSpan < maxSampleSpan {
		for i := range maxSamples / 2 {
			h.samples[i] = h.samples[2*i].merge(h.samples[2*i+1])
		}
		h.samples = append(h.samples[:maxSamples/2], d)
		h.sampleSpan *= 2
	}
	h.samples = lastN(h.samples, maxSamples)
}

// merge combines a sample with the one that follows it.
func (s sample) merge(next sample) sample {
	return sample{
		start: s.start, duration: s.duration + next.duration, grants: s.grants + next.grants, queuedAcquires: s.queuedAcquires + next.queuedAcquires,
		peakWaiters: max(s.peakWaiters, next.peakWaiters), leaderChanges: s.leaderChanges + next.leaderChanges, latency: s.latency.plus(next.latency),
	}
}

// recordNotableLocked records a notable event. Locks that one session loses together, as when it expires, are counted as
// a single event. The caller must hold h.mu.
func (h *history) recordNotableLocked(c api.Change) {
	if c.Session == "" { // a leader or health change, not a lost lock
		h.clusterEvents = lastN(append(h.clusterEvents, c), maxEvents)
		return
	}
	if n := len(h.losses); n > 0 {
		if last := &h.losses[n-1]; last.Session == c.Session && last.Cause == c.Cause && c.At.Sub(last.At) < time.Second {
			last.Count = max(last.Count, 1) + 1
			return
		}
	}
	h.losses = lastN(append(h.losses, c), maxEvents)
}

// lastN returns at most the last n elements of all.
func lastN[E any](all []E, n int) []E { return all[max(len(all)-n, 0):] }

// watch records lock changes until the node stops or there are too many locks or changes.
func (h *history) watch() {
	locks := 0
	for e, err := range h.node.Watch(context.Background(), "" /* prefix */) {
		locks += len(e.Locks)
		if err != nil || locks > maxWatchedLocks || !h.recordChange(e) {
			break
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.watching, h.changes, h.completeSince = false, nil, time.Time{}
	clear(h.elections)
}

// recordChange records an event of the watch, and reports whether the watch should continue.
func (h *history) recordChange(e quorumlock.Event) (ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch e.Kind {
	case quorumlock.EventSynced:
		h.completeSince = time.Now()
	case quorumlock.EventMissed:
		h.changes, h.completeSince = nil, time.Time{}
		clear(h.elections)
	case quorumlock.EventReleased, quorumlock.EventLost:
		delete(h.elections, e.Name)
	case quorumlock.EventQueued:
		if !h.elections[e.Name] && !isStandby(&quorumlock.LockInfo{Name: e.Name}) {
			h.contended++
		}
	}
	if e.Value != "" {
		h.elections[e.Name] = true
	}
	for _, l := range e.Locks {
		if isElection(&l) {
			h.elections[l.Name] = true
		}
	}
	h.owners.fillOwner(&e)
	if e.Name == "" || isHidden(e.Name, "" /* prefix */) { // a snapshot, synced or missed event concerns no single lock
		return true
	}
	c := toAPIChange(e)
	h.addChangeLocked(c)
	if e.Kind == quorumlock.EventLost {
		h.recordNotableLocked(c)
	}
	h.changeBudget--
	return h.changeBudget > 0
}

// recordYieldRequest records a request that this dashboard has sent.
func (h *history) recordYieldRequest(a Action, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.addChangeLocked(api.Change{Kind: "yield", At: at, Name: a.Name, Cause: "requested by " + a.By + ": " + a.Reason})
}

// addChangeLocked inserts a change in the order of time. The caller must hold h.mu.
func (h *history) addChangeLocked(c api.Change) {
	i := len(h.changes)
	for i > 0 && h.changes[i-1].At.After(c.At) {
		i--
	}
	if h.changes = slices.Insert(h.changes, i, c); len(h.changes) < 2*maxChanges {
		return
	}
	h.changes = slices.Clone(lastN(h.changes, maxChanges))
	if !h.completeSince.IsZero() {
		h.completeSince = h.changes[0].At
	}
}

// An ownerCache maps sessions to the owner names seen in a watch. The event for a lost lock lacks the owner if the
// session has already ended.
type ownerCache map[sessions.ID]string

// fillOwner caches the owners that e names, and sets e.Owner from the cache if it is missing.
func (o ownerCache) fillOwner(e *quorumlock.Event) {
	if len(o) > maxWatchedLocks {
		clear(o)
	}
	for _, l := range e.Locks {
		for _, h := range l.Holders {
			o[h.Session] = h.Owner
		}
	}
	switch {
	case e.Name == "": // concerns no single lock, so it has no owner
	case e.Owner != "":
		o[e.Session] = e.Owner
	default:
		e.Owner = o[e.Session]
	}
}

// recentEvents returns up to limit notable events, newest first. Up to half of the result is reserved for cluster
// events, however many locks were lost, because those events may explain the losses.
func (h *history) recentEvents(limit int) []api.Change {
	h.mu.Lock()
	defer h.mu.Unlock()
	losses := lastN(h.losses, limit-min(len(h.clusterEvents), limit/2))
	all := slices.Concat(losses, lastN(h.clusterEvents, limit-len(losses)))
	slices.SortStableFunc(all, func(a, b api.Change) int { return b.At.Compare(a.At) })
	return all
}

// lockChanges returns up to limit recent changes of a lock, newest first, and the time since which that list is
// complete.
func (h *history) lockChanges(name string, limit int) (changes []api.Change, since time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range slices.Backward(h.changes) {
		if c.Name != name {
			continue
		}
		if len(changes) == limit {
			return changes, changes[limit-1].At
		}
		changes = append(changes, c)
	}
	return changes, h.completeSince
}
