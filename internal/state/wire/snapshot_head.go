package wire

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/sessions"
)

// A SnapshotHead is the part of a snapshot before the queues. Each queue has one lock's holders and waiters.
type SnapshotHead struct {
	Level    byte          // feature level, which is also the format version of the snapshot
	Token    fencing.Token // last fencing token granted
	Registry *sessions.Registry
	Queues   int   // number of queues that follow
	Jobs     []Job // sorted by name

	Origin       Origin        // since version 3; the backup that the cluster was bootstrapped from
	DiskBindings []DiskBinding // since version 4; the data directory that owns each replica ID, sorted by replica ID

	Clients ClientCounters // since version 6; allocation of numbers to clients (processes that use the log without replicating it)

	// Since version 10. The lists are sorted by client number.
	Identity        ClusterIdentity
	ServiceSessions []ServiceSession // sessions of the lock service, which serves clients in other languages
	ClientBindings  []ClientBinding  // the clients that run inside a replica's process, to use the in-memory locks of the fast tier
}

// A Job records the last claimed tick (scheduled run) of a job and the call that claimed it.
type Job struct {
	Name string
	Tick int64
	By   sessions.ID // the claiming process; Seq is 0
	Call uint64      // call number within that process; 0 if the job was restored
	At   int64       // Unix milliseconds, for display
}

// ClaimTimeCalls begins the range of call numbers that Node.ClaimTime uses. Every version stores the number unchanged, so
// a Job shows whether its claim was subject to skipping.
const ClaimTimeCalls = 1 << 63

// headFields returns the number of fields in a head of the given version. Versions 2, 3, 4 and 6 each added one, and
// version 10 added three.
func headFields(version byte) int {
	n := 2 + min(int(version), 4)
	if version >= 6 {
		n++
	}
	if version >= 10 {
		n += 3
	}
	return n
}

// AppendHead appends the encoding of h to b.
func AppendHead(b []byte, h SnapshotHead) []byte {
	return encode(b, func(w writer) {
		w.array(headFields(max(h.Level, BaseVersion)))
		w.uint(uint64(h.Token))
		w.registry(h.Registry)
		w.uint(uint64(h.Queues))
		writeList(w, h.Jobs, 7, func(j Job) { // a session ID takes three fields
			w.string(j.Name)
			w.int(j.Tick)
			w.session(j.By)
			w.uint(j.Call)
			w.int(j.At)
		})
		switch {
		case h.Level < 3:
		case h.Origin == (Origin{}):
			w.array(0)
		default:
			w.array(3)
			w.origin(h.Origin)
		}
		if h.Level >= 4 {
			w.diskBindings(h.DiskBindings)
		}
		if h.Level >= 6 {
			w.array(2)
			w.uint(h.Clients.Last)
			w.uint(h.Clients.HighestRemoved)
		}
		if h.Level >= 10 {
			w.array(4) // holds only h.Identity: the cluster's ID and that of its parent, as two integers each
			w.identity(h.Identity)
			w.serviceSessions(h.ServiceSessions)
			w.clientBindings(h.ClientBindings)
		}
	})
}

func (w writer) registry(registry *sessions.Registry) {
	n := 0
	for range registry.Processes() {
		n++
	}
	w.array(n)
	for p := range registry.Processes() {
		w.array(processFields(p))
		w.uint(p.Replica)
		w.uint(p.Epoch)
		w.uint(p.Renewal)
		w.uint(p.Batch)
		w.uint(p.Claimed) // number of the process's last lock request
		w.array(p.Len())
		for s := range p.Sessions() {
			w.array(4)
			w.uint(s.ID.Seq)
			w.uint(uint64(s.TTL / time.Millisecond))
			w.string(s.Owner)
			w.int(s.OpenedAt)
		}
		// Only a client has these fields. The ID alone does not show that p is a client: older software versions let an
		// ordinary replica have an ID in the range of client numbers.
		if IsEnrolledClient(p) {
			w.duration(p.TTL)
			w.id128(p.Key)
		}
	}
}

func (r *reader) registry(registry *sessions.Registry, version byte) {
	n := r.arrayLen(maxListLen, "processes")
	for i := 0; i < n && r.err == nil; i++ {
		fields := r.arrayLen(clientFields, "process")
		p := sessions.Process{Replica: r.uint(), Epoch: r.uint(), Renewal: r.uint(), Batch: r.uint(), Claimed: r.uint()}
		hasClientFields := fields == clientFields && sessions.IsClient(p.Replica)
		if r.err == nil && (p.Replica == 0 || p.Epoch == 0 || fields != replicaFields && !hasClientFields) {
			r.fail("process %d.%d with %d fields", p.Replica, p.Epoch, fields)
		}
		list := r.sessions(&p)
		if hasClientFields {
			r.client(&p, version)
		}
		if r.err == nil && !registry.Restore(p) {
			r.fail("replica %d appears twice", p.Replica)
		}
		for _, s := range list {
			if r.err == nil && registry.Session(s.ID) != nil {
				r.fail("session %s appears twice", s.ID)
			}
			if r.err == nil {
				registry.Open(s)
			}
		}
	}
}

func (r *reader) sessions(p *sessions.Process) []sessions.Session {
	return readList(r, maxListLen, 4, "session", func(*sessions.Session) sessions.Session {
		s := sessions.Session{ID: sessions.ID{Replica: p.Replica, Epoch: p.Epoch, Seq: r.uint()}}
		s.TTL, s.Owner, s.OpenedAt = r.ttl(), r.text(MaxOwner, "owner"), r.int()
		return s
	})
}

func (r *reader) jobs() []Job {
	return readList(r, MaxJobs, 7, "job", func(prev *Job) Job {
		j := Job{Name: r.name(), Tick: r.int(), By: r.session(), Call: r.uint(), At: r.int()}
		if prev != nil && j.Name <= prev.Name {
			r.fail("job %q out of order", j.Name)
		}
		if r.err == nil && (j.By.Replica == 0 || j.By.Epoch == 0 || j.By.Seq != 0) {
			r.fail("job %q was claimed by %s, which is not a process ID", j.Name, j.By)
		}
		return j
	})
}

func (r *reader) ttl() time.Duration {
	ms := r.uint()
	if ms > uint64(MaxTTL/time.Millisecond) {
		r.fail("TTL of %d ms", ms)
		return 0
	}
	return time.Duration(ms) * time.Millisecond
}
