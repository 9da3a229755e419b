package lockfsm

import (
	"bytes"
	"iter"
	"maps"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A View shows the state, which is good until the next entry. It is not to be changed.
type View struct{ f *FSM }

// View returns a view of the state.
func (f *FSM) View() View { return View{f} }

// Level returns the feature level in force.
func (v View) Level() byte { return v.f.level }

// Token returns the last token granted.
func (v View) Token() fencing.Token { return v.f.token }

// Origin returns the backup that the cluster was bootstrapped from.
func (v View) Origin() wire.Origin { return v.f.origin }

// Registry returns the processes and their sessions.
func (v View) Registry() *sessions.Registry { return v.f.registry }

// Locks returns how many names are in use.
func (v View) Locks() int { return v.f.table.n }

// Queued returns how many acquisitions live sessions have in queues. One entry may grant all that wait, and end those that hold.
func (v View) Queued() int { return v.f.table.queued }

// Waiting returns how many places in queues all sessions have. It looks at each session.
func (v View) Waiting() (n int) {
	for i := range v.f.table.members {
		n += int(v.f.table.members[i].places)
	}
	return n
}

// Queue returns the queue of a name, or nil if nobody holds or waits for it.
func (v View) Queue(name string) *queue.Queue { return v.f.table.queue(name) }

// InUse reports whether Queue would return a queue.
func (v View) InUse(name string) bool {
	s := v.f.table.seek(Hash(name), name)
	return !s.free()
}

// Names returns the names in use of one page of the table, in no order.
func (v View) Names(page int) []string { return v.f.table.names(page) }

// Claim returns a claim of a session on a name, or nil.
func (v View) Claim(id sessions.ID, name string, hold uint64) *queue.Claim {
	return v.f.table.claim(id, name, hold)
}

// Claims calls f with all that a session holds and waits for.
func (v View) Claims(id sessions.ID, f func(c *queue.Claim, name string)) { v.f.table.each(id, f) }

// Counts returns how many locks a session holds, and for how many it waits.
func (v View) Counts(id sessions.ID) (holds, waits int) { return v.f.table.counts(id) }

// Owner returns the name that a session shows to others.
func (v View) Owner(id sessions.ID) string {
	if s := v.f.registry.Session(id); s != nil {
		return s.Owner
	}
	return ""
}

// Job returns what is known of a job, or nil.
func (v View) Job(name string) *wire.Job { return v.f.jobs[name] }

// Jobs yields the jobs, in no order.
func (v View) Jobs() iter.Seq[*wire.Job] {
	return func(yield func(*wire.Job) bool) {
		for _, j := range v.f.jobs {
			if !yield(j) {
				return
			}
		}
	}
}

// Storages returns the storage that each replica id belongs to.
func (v View) Storages() map[uint64][16]byte { return maps.Clone(v.f.pairs) }

// Times returns the times that run, and how long each takes.
func (v View) Times() map[TimeID]time.Duration {
	times := make(map[TimeID]time.Duration, len(v.f.times))
	for id, t := range v.f.times {
		times[id] = t.d
	}
	return times
}

// DelayedName returns the name on which a lock delay runs, or "" if id is not a running lock delay.
func (v View) DelayedName(id TimeID) string {
	if l := v.f.times[id].line; l != nil {
		return l.Name
	}
	return ""
}

// Captures returns how many captures of the state have not ended.
func (v View) Captures() int { return len(v.f.table.captures) }

// Outcome tells what came of a command of this process that was applied, as far as
// the state still shows it. What was asked for and is no more there to be seen was
// done, or there was nothing to do.
func (v View) Outcome(self sessions.ID, c wire.Command) Cause {
	switch c.Op {
	case wire.OpenHosted, wire.OpenNumbered:
		if v.f.clientNumbers[c.More.Storage] == 0 {
			return CauseStranger
		}
	case wire.OnBehalf:
		if v.f.registry.Session(c.More.Who) == nil {
			return causeSession
		}
		switch wire.Op(c.More.What) {
		case wire.Take, wire.Rejoin, wire.Renew: // neither its claim nor whether it was refused can be told
			return CauseGap
		}
	case wire.Reserve:
		return CauseGone // which tokens they were is not to be seen any more
	case wire.Claim:
		if j := v.f.jobs[c.Name]; j == nil || j.By != self || j.Call != c.More.Call {
			return CauseClaimed // if it was ours, nobody runs it: at most one does
		}
	case wire.Downgrade, wire.Publish:
		self.Seq = c.Session
		if own, r := v.f.own(self, &c); own == nil && r == 0 {
			return CauseGone
		}
	}
	return 0
}

// Bytes returns a whole snapshot.
func (v View) Bytes() []byte {
	var b bytes.Buffer // it takes everything
	w := wire.NewSnapshotWriter(&b, v.f.level)
	_, _ = w.Write(v.f.head())
	var page []byte
	for i := range Pages {
		page = v.f.table.encode(page[:0], i)
		_, _ = w.Write(page)
	}
	_ = w.Close()
	return b.Bytes()
}
