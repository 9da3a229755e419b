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
	e := newEncoder(b)
	e.array(headFields(max(h.Level, BaseVersion)))
	e.uint(uint64(h.Token))
	e.registry(h.Registry)
	e.uint(uint64(h.Queues))
	e.jobs(h.Jobs)
	if h.Level >= 3 {
		e.optionalOrigin(h.Origin)
	}
	if h.Level >= 4 {
		e.diskBindings(h.DiskBindings)
	}
	if h.Level >= 6 {
		e.record(h.Clients.Last, h.Clients.HighestRemoved)
	}
	if h.Level >= 10 {
		e.array(4) // holds only h.Identity: the cluster's ID and that of its parent, as two integers each
		e.shared(func(w writer) { w.identity(h.Identity) })
		e.serviceSessions(h.ServiceSessions)
		e.clientBindings(h.ClientBindings)
	}
	return e.buf.Bytes()
}

// head reads what AppendHead wrote in the given version.
func (d decoder) head(version byte) SnapshotHead {
	h := SnapshotHead{Registry: new(sessions.Registry), Level: max(version, BaseVersion)}
	d.array(headFields(version), "snapshot head")
	h.Token = fencing.Token(d.uint())
	d.registry(h.Registry, version)
	h.Queues = int(min(d.uint(), 1<<40))
	if version >= 2 {
		h.Jobs = d.jobs()
	}
	if version >= 3 {
		h.Origin = d.optionalOrigin()
	}
	if version >= 4 {
		h.DiskBindings = d.diskBindings()
	}
	if version >= 6 {
		d.array(2, "clients")
		h.Clients = ClientCounters{Last: d.uint(), HighestRemoved: d.uint()}
	}
	if version >= 10 {
		d.array(4, "identity")
		h.Identity = d.src.identity()
		h.ServiceSessions = d.serviceSessions()
		h.ClientBindings = d.clientBindings()
	}
	return h
}

func (e encoder) optionalOrigin(o Origin) {
	if o == (Origin{}) {
		e.array(0)
		return
	}
	e.array(3)
	e.shared(func(w writer) { w.origin(o) })
}

func (d decoder) optionalOrigin() Origin {
	n := d.arrayLen(3, "origin")
	if n == 0 {
		return Origin{}
	}
	if n != 3 {
		d.fail("origin with %d fields", n)
	}
	return d.src.origin()
}

func (e encoder) registry(registry *sessions.Registry) {
	n := 0
	for range registry.Processes() {
		n++
	}
	e.array(n)
	for p := range registry.Processes() {
		e.array(processFields(p))
		e.uint(p.Replica)
		e.uint(p.Epoch)
		e.uint(p.Renewal)
		e.uint(p.Batch)
		e.uint(p.Claimed) // number of the process's last lock request
		e.array(p.Len())
		for s := range p.Sessions() {
			e.array(4)
			e.uint(s.ID.Seq)
			e.uint(millis(s.TTL))
			e.string(s.Owner)
			e.int(s.OpenedAt)
		}
		// Only a client has these fields. The ID alone does not show that p is a client: older software versions let an
		// ordinary replica have an ID in the range of client numbers.
		if IsEnrolledClient(p) {
			e.uint(millis(p.TTL))
			e.shared(func(w writer) { w.id128(p.Key) })
		}
	}
}

func (d decoder) registry(registry *sessions.Registry, version byte) {
	n := d.arrayLen(maxListLen, "processes")
	for i := 0; i < n && d.ok(); i++ {
		fields := d.arrayLen(clientFields, "process")
		p := sessions.Process{Replica: d.uint(), Epoch: d.uint(), Renewal: d.uint(), Batch: d.uint(), Claimed: d.uint()}
		hasClientFields := fields == clientFields && sessions.IsClient(p.Replica)
		hasKnownForm := fields == replicaFields || hasClientFields
		if p.Replica == 0 || p.Epoch == 0 || !hasKnownForm {
			d.fail("process %d.%d with %d fields", p.Replica, p.Epoch, fields)
		}
		list := d.sessions(&p)
		if hasClientFields {
			d.client(&p, version)
		}
		if d.ok() && !registry.Restore(p) {
			d.fail("replica %d appears twice", p.Replica)
		}
		for _, s := range list {
			if d.ok() && registry.Session(s.ID) != nil {
				d.fail("session %s appears twice", s.ID)
			}
			if d.ok() {
				registry.Open(s)
			}
		}
	}
}

func (d decoder) sessions(p *sessions.Process) []sessions.Session {
	return decodeList(d, maxListLen, 4, "session", func(*sessions.Session) sessions.Session {
		s := sessions.Session{ID: sessions.ID{Replica: p.Replica, Epoch: p.Epoch, Seq: d.uint()}}
		s.TTL = d.ttl()
		s.Owner = d.text(MaxOwner, "owner")
		s.OpenedAt = d.int()
		return s
	})
}

func (e encoder) jobs(all []Job) {
	e.array(len(all))
	for _, j := range all {
		e.record(j.Name, j.Tick, j.By.Replica, j.By.Epoch, j.By.Seq, j.Call, j.At)
	}
}

func (d decoder) jobs() []Job {
	return decodeList(d, MaxJobs, 7, "job", func(prev *Job) Job {
		j := Job{Name: d.src.name(), Tick: d.int(), By: d.src.session(), Call: d.uint(), At: d.int()}
		if prev != nil && j.Name <= prev.Name {
			d.fail("job %q out of order", j.Name)
		}
		if d.ok() && (j.By.Replica == 0 || j.By.Epoch == 0 || j.By.Seq != 0) {
			d.fail("job %q was claimed by %s, which is not a process ID", j.Name, j.By)
		}
		return j
	})
}

func (d decoder) ttl() time.Duration {
	ms := d.uint()
	if ms > uint64(MaxTTL/time.Millisecond) {
		d.fail("TTL of %d ms", ms)
		return 0
	}
	return time.Duration(ms) * time.Millisecond
}
