package discovery

import (
	"log/slog"
	"sync"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
	"github.com/quorumlock/quorumlock/internal/discovery/record"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
	"github.com/quorumlock/quorumlock/internal/discovery/status"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
)

// A recorder keeps the record of an instance up to date.
type recorder struct {
	mu   sync.Mutex // held from reading the instance's state until it is written; acquired before Instance.mu
	file dir.RecordFile

	isResuming bool // the file has the replica of a former process, which has not worked in this process yet
}

// open opens the record at the start of the process. If the directory were lost before that, the instance could never
// erase the record, and with StaysListed it would refuse every founding.
func (w *recorder) open(d *dir.Directory) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = w.file.OpenUnread(d) // eraseRecord reports what it cannot reach
}

func (w *recorder) close() (isResuming bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.file.Close()
	return w.isResuming
}

func (in *Instance) owner(address string) record.Owner {
	return record.Owner{Boot: in.cfg.Engine.BootID, Cluster: in.Cluster, Groups: in.cfg.Engine.Groups, Address: address}
}

// loadRecord takes over from the process that had the address before, if it has left a record. The instance must listen
// at the address, and must not have reported under it yet. So no replica runs, which would take dir.sem before recorder.mu.
func (in *Instance) loadRecord(address string) {
	w := &in.recorder
	w.mu.Lock()
	defer w.mu.Unlock()
	r, refusal := in.dir.Inherit(in.owner(address))
	in.formerRecord = w.file.ReadFormer(in.dir, in.cfg.Engine.BootID, in.Uptime())
	switch e := &in.cfg.Engine; {
	case e.BootID == "":
		in.Log.Info("each restart of this process starts empty: resuming a replica needs the boot ID of Linux, in /proc/sys/kernel/random/boot_id")
	case refusal != "":
		wasShutDown := in.formerRecord != nil && in.formerRecord.Age == 0
		in.view.LogNotResuming(refusal, wasShutDown)
	case e.StaysListed && e.NetNamespace == 0:
		in.Log.Warn(status.UnknownNamespace)
	}
	if r == nil {
		return
	}
	if err := w.file.TakeOver(in.dir.LockedPath(), r); err != nil {
		in.Log.Warn(status.NotResuming, "why", err)
		return
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.formerAge = r.Age
	in.formerKeys = r.Keys
	hasNewNamespace := in.state.InheritListing(r.Listing)
	if hasNewNamespace {
		in.Log.Warn("Options.StaysListed does not apply to this restart: the process has a new network namespace, so its address may have left the list")
	}
	if r.Age != 0 {
		in.state.Crashes = r.Crashes + 1
		in.state.FormerUptime = r.Uptime
	}
	if r.Replica == nil {
		return
	}
	w.isResuming = true
	in.state.BeginResuming(r.Replica)
	if r.Replica.Attempts > maxResumeAttempts {
		in.giveUpResumingLocked("it may crash the process: the last processes have each ended soon after they opened it")
	}
}

// recordLoop writes the record after each change, and at least every second.
func (in *Instance) recordLoop() {
	failure := status.NewWaitLog(in.Env, &in.times, slog.LevelInfo)
	for {
		changed := in.Changed.Wait()
		problem := ""
		if err := in.writeRecord(); err != nil {
			problem = err.Error()
		}
		failure.Update("a restart of this process would start empty", problem)
		if !in.sleepAtLeast(timing.RecordPause, in.schedule.Until(timing.RecordInterval), changed) {
			return
		}
	}
}

// CrashesInARow counts the former processes on this directory that have crashed. It is 0 once this process has run for long.
func (in *Instance) CrashesInARow() int {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.state.CrashesInARow(in.now())
}

func (in *Instance) writeRecord() error {
	w := &in.recorder
	w.mu.Lock()
	defer w.mu.Unlock()
	in.mu.Lock()
	r := record.Record{
		Owner:   in.owner(in.state.Address()),
		Age:     in.ageLocked(),
		Uptime:  in.Uptime(),
		Crashes: in.state.CrashesInARow(in.now()),
		Keys:    in.keysLocked(),
		Replica: in.replicaRecordLocked(),
		Known:   in.knownMembersLocked(),
	}
	if in.state.Leaving { // the next process may be a new version
		r.Age = 0
	}
	h := in.hosted
	hasYetToWork := h != nil && (h.reopening != nil || h.attempts > 0)
	isResuming := r.Replica != nil && (in.state.Phase() == state.Resuming || hasYetToWork)
	r.Listing = rules.ListingToRecord(in.state, isResuming)
	in.mu.Unlock()
	if r.Owner.Boot == "" || r.Owner.Address == "" || in.Ctx.Err() != nil { // Close stops the replica as a crash would
		return nil
	}
	w.isResuming = isResuming
	path := in.dir.LockedPath()
	if path == "" {
		return w.file.Erase()
	}
	return w.file.Write(path, r)
}

// keysLocked passes the keys of the former process to the client, and returns those that the next process needs.
func (in *Instance) keysLocked() []string {
	c := in.cfg.Client
	if c.Keys == nil || c.OnRestart == nil {
		return nil
	}
	if in.formerKeys != nil {
		c.OnRestart(in.formerKeys)
		in.formerKeys = nil
	}
	return c.Keys()
}

// replicaRecordLocked describes the replica that a later process may resume, or returns nil.
func (in *Instance) replicaRecordLocked() *record.Replica {
	r := rules.ReplicaToRecord(in.state, in.now())
	if r == nil || in.state.Phase() == state.Resuming {
		return r
	}
	h := in.hosted
	r.Manifest = h.manifest
	ranFor := in.Uptime() - in.state.FollowedSince()
	lacksOnlyQuorum := len(h.State.Voters) > 0 && !h.State.Quorum && ranFor > in.times.Unreachable // it has loaded its snapshot
	switch {
	case h.reopening != nil:
		r.Manifest = h.reopening.Manifest
		r.Opening = h.reopening.FlagVersion
	case h.manifest == "":
		return nil
	case h.State.Ready || lacksOnlyQuorum || ranFor > in.times.Stuck:
		h.attempts = 0
	}
	if h.attempts > 0 {
		r.Attempts = h.attempts
		r.RanFor = ranFor
	}
	return r
}
