package lockfsm

import (
	"bytes"
	"iter"
	"maps"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A View gives read-only access to the state machine. Its results are valid until the next entry is applied, and must
// not be modified.
type View struct{ f *FSM }

// View returns a view of the state.
func (f *FSM) View() View { return View{f} }

// FeatureLevel returns the version of the log and snapshot format that the cluster has reached.
func (v View) FeatureLevel() byte { return v.f.level }

// Token returns the last fencing token granted.
func (v View) Token() fencing.Token { return v.f.token }

// Origin returns the backup that the cluster was bootstrapped from.
func (v View) Origin() wire.Origin { return v.f.restoredBackup }

// Registry returns the processes and their sessions.
func (v View) Registry() *sessions.Registry { return v.f.registry }

// Locks returns the number of names in use.
func (v View) Locks() int { return v.f.table.numLocks }

// RequestsInQueues returns the number of requests, waiting or granted, that live sessions have in lock queues. It
// bounds how many of them a single log entry can grant or end. It omits uncontended exclusive locks without options,
// which are stored as compact records instead of queues.
func (v View) RequestsInQueues() int { return v.f.table.requestsInQueues }

// Waiting returns the total number of waiters. It takes time linear in the number of sessions.
func (v View) Waiting() (n int) {
	for i := range v.f.table.sessions {
		n += int(v.f.table.sessions[i].waits)
	}
	return n
}

// Queue returns the holders and waiters of a name, or nil if the name is free. The table stores an uncontended
// exclusive lock as a compact record instead of a queue. For such a lock, Queue builds a temporary queue.
func (v View) Queue(name string) *queue.Queue { return v.f.table.queue(name) }

// Queues returns the result of Queue for each of the names that is in use. It is faster than one call for each.
func (v View) Queues(names []string) []*queue.Queue { return v.f.table.queuesOf(names) }

// InUse reports whether Queue would return a queue.
func (v View) InUse(name string) bool {
	pos := v.f.table.seek(Hash(name), name)
	return !pos.isFree()
}

// Names returns the names in use on one page (hash partition) of the lock table, in no particular order. page must be
// less than Pages.
func (v View) Names(page int) []string { return v.f.table.names(page) }

// NotableNames is like Names, but returns only the locks that have a waiter, or a holder that publishes a value. Such a
// lock is never a compact record, so the cost does not depend on the number of records.
func (v View) NotableNames(page int) (names []string) {
	p := v.f.table.pages[page]
	if p == nil {
		return nil
	}
	for name, q := range p.queues {
		notable := q.Waiting() > 0
		for c := range q.Holders() {
			notable = notable || c.Value != ""
		}
		if notable {
			names = append(names, name)
		}
	}
	return names
}

// Claim returns a session's claim (lock request) with number seq on a name, or nil.
func (v View) Claim(id sessions.ID, name string, seq uint64) *queue.Claim {
	return v.f.table.claim(id, name, seq)
}

// Claims calls f for each hold and wait of a session.
func (v View) Claims(id sessions.ID, f func(c *queue.Claim, name string)) {
	v.f.table.eachHoldAndWait(id, f)
}

// Counts returns the number of locks that a session holds and waits for.
func (v View) Counts(id sessions.ID) (holds, waits int) { return v.f.table.counts(id) }

// Owner returns the display name of a session, or "" if the session does not exist.
func (v View) Owner(id sessions.ID) string {
	if s := v.f.registry.Session(id); s != nil {
		return s.Owner
	}
	return ""
}

// Job returns the record of a job, or nil.
func (v View) Job(name string) *wire.Job { return v.f.jobs[name] }

// Jobs yields the jobs in no particular order.
func (v View) Jobs() iter.Seq[*wire.Job] { return maps.Values(v.f.jobs) }

// JobsWithPrefix yields the jobs whose names have the prefix, sorted by name. It does not scan the other jobs.
func (v View) JobsWithPrefix(prefix string) iter.Seq[*wire.Job] {
	return func(yield func(*wire.Job) bool) {
		for name := range v.f.jobNames.From(prefix) {
			if !strings.HasPrefix(name, prefix) || !yield(v.f.jobs[name]) {
				return
			}
		}
	}
}

// DiskIDs returns the disk ID, the random identifier of a data directory, that each replica ID is bound to.
func (v View) DiskIDs() map[uint64][16]byte { return maps.Clone(v.f.diskIDs) }

// Timers returns the running timers with their full durations.
func (v View) Timers() map[TimerID]time.Duration {
	times := make(map[TimerID]time.Duration, len(v.f.timers))
	for id, t := range v.f.timers {
		times[id] = t.d
	}
	return times
}

// DelayedName returns the name that a lock delay (a pause in grants after a lost hold) blocks, or "" if id is not a
// running lock delay.
func (v View) DelayedName(id TimerID) string {
	if q := v.f.timers[id].queue; q != nil {
		return q.Name
	}
	return ""
}

// SnapshotsInProgress returns the number of snapshots that BeginSnapshot started and that are not closed yet.
func (v View) SnapshotsInProgress() int { return len(v.f.table.captures) }

// outcomeUnknown is what Outcome returns if it cannot infer a result. The command should then be repeated. It borrows
// CauseGap (an earlier batch of commands is missing), which also calls for a repeat.
const outcomeUnknown = CauseGap

// Outcome infers the result of an applied command from the current state. The command's proposer, self, needs this if
// it loaded a snapshot instead of applying the command. If the state shows no sign of failure, the command either
// succeeded or had nothing to do, and Outcome returns NoCause.
func (v View) Outcome(self sessions.ID, c wire.Command) Cause {
	switch c.Op {
	case wire.OpenServiceSession, wire.OpenNumberedServiceSession: // open a session of the lock service, the API for programs in other languages
		if v.f.clientNumbers[c.Extras.Key] == 0 {
			return CauseUnknownProcess
		}
	case wire.ForServiceSession:
		if v.f.registry.Session(c.Extras.Target) == nil {
			return causeNoSession
		}
		switch wire.Op(c.Extras.Kind) {
		case wire.AcquireWithOptions, wire.Rejoin, wire.Renew: // Rejoin attaches a call to an existing claim
			// The state does not show which claim number the command returned, or whether it was rejected.
			return outcomeUnknown
		}
	case wire.ReserveTokens:
		return CauseNotFound // counts as failed, because the state does not record which tokens were reserved
	case wire.ClaimTick: // processes compete for one scheduled run (tick) of a job, which records the winner's call number
		if j := v.f.jobs[c.Name]; j == nil || j.By != self || j.Call != c.Extras.CallID {
			return CauseTickTaken // if this call did get the run, the run is skipped, which preserves at-most-once
		}
	case wire.Downgrade, wire.Publish:
		session := sessions.ID{Replica: self.Replica, Epoch: self.Epoch, Seq: c.Session}
		if claim, ref := v.f.findClaim(session, &c); claim == nil && ref == 0 { // neither in a queue nor a record
			return CauseNotFound
		}
	}
	return NoCause
}

// Bytes returns a complete snapshot.
func (v View) Bytes() []byte {
	var b bytes.Buffer // writes to it cannot fail
	w := wire.NewSnapshotWriter(&b, v.f.level)
	_, _ = w.Write(v.f.encodeSnapshotHead())
	var page []byte
	for i := range Pages {
		page = v.f.table.encode(page[:0], i)
		_, _ = w.Write(page)
	}
	_ = w.Close()
	return b.Bytes()
}
