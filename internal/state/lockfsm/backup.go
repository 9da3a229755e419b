package lockfsm

import (
	"strings"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A cluster that is bootstrapped from a backup receives the restored state as log entries, so all replicas get the same
// state. The parts arrive in order, possibly with duplicates. The initial members propose no lock requests until the
// last part is applied.

// restorePart applies the next part of a backup. p.Origin has the backup's checksum, its number of parts (PartsTotal),
// and how many of them precede p (PartsDone).
func (f *FSM) restorePart(p *wire.RestorePart) {
	progress := p.Origin
	progress.PartsDone++
	switch {
	case p.PartsDone == 0 && f.isUnused():
		progress.Checksum = strings.Clone(progress.Checksum)
	case p.Origin != f.restoredBackup || p.PartsDone == p.PartsTotal:
		f.emit(Effect{Kind: RestoreResult, Cause: causeUnexpectedPart}) // a duplicate, or a part of another backup
		return
	default:
		progress.Checksum = f.restoredBackup.Checksum
	}
	f.restoredBackup = progress
	f.token = max(f.token, p.Token)
	for _, t := range p.Ticks {
		f.restoreTick(t)
	}
	for _, d := range p.Delays {
		f.restoreDelay(d)
	}
	f.emit(Effect{Kind: RestoreResult, N: progress.PartsDone})
}

// isUnused reports whether the cluster has not yet restored a backup, issued a token, recorded a job or applied any
// process's batch of commands.
func (f *FSM) isUnused() bool {
	if f.restoredBackup.PartsTotal > 0 || !f.token.IsZero() || len(f.jobs) > 0 {
		return false
	}
	for p := range f.registry.Processes() {
		if p.Batch > 0 {
			return false
		}
	}
	return true
}

// restoreTick records the last claimed tick (scheduled run) of a job. It leaves Job.Call at 0, so that no later call is
// mistaken for a retry of the call that claimed the tick.
func (f *FSM) restoreTick(t wire.JobRecord) {
	if len(f.jobs) >= wire.MaxJobs {
		return // the initial members reject a backup that does not fit: see backup.Restoration.checkCapacity
	}
	name := strings.Clone(t.Job)
	f.addJob(&wire.Job{Name: name, Tick: t.Tick, By: sessions.ID{Replica: f.entry.Replica, Epoch: f.entry.Epoch}, At: t.At})
}

// restoreDelay blocks grants of a name for the lock delay that its former holder requested, since that holder may not
// know that it has lost the lock. Fencing does not depend on the delay: the first part already moves the token counter
// past every token that was granted.
func (f *FSM) restoreDelay(d wire.NamedDelay) {
	pos := f.table.seek(Hash(d.Name), d.Name)
	if f.table.pageLacksRoom(pos.page, 1 /* new lock */) {
		return // this partition of the lock table is full; as in restoreTick, the initial members never propose this
	}
	f.token++ // the counter also provides unique lock delay IDs
	q := f.table.ensureQueue(pos)
	q.AddDelay(queue.Delay{ID: uint64(f.token), For: d.For})
	// A lock delay belongs to no request, so its timer has the delay's ID in RequestSeq.
	f.startTimer(TimerID{RequestSeq: uint64(f.token), Kind: LockDelay}, timer{queue: q, d: d.For})
}
