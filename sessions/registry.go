package sessions

import (
	"iter"
	"maps"
	"slices"
	"time"
)

// A Session is a lease under which a process holds locks. It ends unless the process renews it within the TTL.
type Session struct {
	ID       ID
	TTL      time.Duration
	Owner    string // for display only
	OpenedAt int64  // Unix milliseconds on the wall clock of its process; for display only
}

// A Process is a registry entry for one incarnation (one run) of a replica's process, or for a client, which is a
// process without a replica. A replica's entry outlives its sessions, until the next incarnation replaces it. A client
// is removed when it has no sessions and has not renewed for its TTL. The registry therefore never has more processes
// than there are replicas and live clients.
//
// Throughout this package, a field or parameter named replica identifies a process of either kind: it is a replica ID
// or a client number.
type Process struct {
	Replica uint64 // replica ID or client number
	Epoch   uint64 // increases with each run of a replica; constant for a client, which gets a new range of sequence numbers for each run instead; the constant Numbers is the size of that range
	// Renewal is the number of the last lease renewal applied. The process numbers its renewals, which may arrive late
	// or twice; only a higher number counts.
	Renewal uint64
	// Batch is the number of the last batch of commands applied. Batches are numbered consecutively from 1 and applied
	// in order, so this number is enough to apply each exactly once.
	Batch uint64
	// Claimed is the highest lock request number that the process has used. Requests are numbered in increasing order.
	Claimed uint64
	// TTL bounds how long a client stays registered without a renewal, and Key identifies the client. Both are zero for
	// a replica's process.
	TTL time.Duration
	Key [16]byte

	sessions map[uint64]*Session
}

// Sessions yields the process's sessions in the order in which they were opened.
func (p *Process) Sessions() iter.Seq[*Session] {
	return func(yield func(*Session) bool) {
		for _, seq := range slices.Sorted(maps.Keys(p.sessions)) {
			if !yield(p.sessions[seq]) {
				return
			}
		}
	}
}

// Len returns the number of sessions of the process.
func (p *Process) Len() int { return len(p.sessions) }

// A Registry stores the live processes and sessions. It depends only on the log: equal logs produce equal registries.
// The zero Registry is empty and ready to use.
type Registry struct {
	processes map[uint64]*Process
}

// Processes yields all processes, sorted by replica ID.
func (r *Registry) Processes() iter.Seq[*Process] {
	return func(yield func(*Process) bool) {
		for _, id := range slices.Sorted(maps.Keys(r.processes)) {
			if !yield(r.processes[id]) {
				return
			}
		}
	}
}

// Process returns the process with the given replica ID or client number, or nil if there is none or it has another
// epoch.
func (r *Registry) Process(replica, epoch uint64) *Process {
	p := r.processes[replica]
	if p == nil || p.Epoch != epoch {
		return nil
	}
	return p
}

// Present returns the ID, with a zero Seq, of the process that is registered at present under a replica ID or client
// number. It returns the zero ID if there is none.
func (r *Registry) Present(replica uint64) (id ID) {
	if p := r.processes[replica]; p != nil {
		id = ID{Replica: replica, Epoch: p.Epoch}
	}
	return id
}

// Boot starts a new incarnation of a replica's process. It ends and returns the sessions of the previous incarnation,
// which must have stopped because only one process at a time can open the replica's directory. For an epoch below the
// current one, Boot does nothing and returns false. Repeating the current epoch does nothing and returns true.
func (r *Registry) Boot(replica, epoch uint64) (ended []*Session, ok bool) {
	old := r.processes[replica]
	switch {
	case old != nil && epoch < old.Epoch:
		return nil, false
	case old != nil && epoch == old.Epoch:
		return nil, true
	case old != nil:
		ended = slices.Collect(old.Sessions())
	}
	r.put(&Process{Replica: replica, Epoch: epoch})
	return ended, true
}

func (r *Registry) put(p *Process) {
	if r.processes == nil {
		r.processes = make(map[uint64]*Process)
	}
	r.processes[p.Replica] = p
}

// Renew records renewal n of a process. It returns false if the epoch is not current or n is not higher than the last
// renewal.
func (r *Registry) Renew(replica, epoch, n uint64) bool {
	p := r.Process(replica, epoch)
	if p == nil || n <= p.Renewal {
		return false
	}
	p.Renewal = n
	return true
}

// Numbers is the size of the range of sequence numbers that each run of a resumable client gets. Such a client keeps
// its sessions across a restart. Run n takes the numbers of its renewals, batches, sessions and lock requests from the
// range that starts at n*Numbers. Late messages from an earlier run therefore have numbers that are too low, and are
// ignored.
const Numbers = 1_000_000_000_000

// Resume starts a new run of a client, which keeps the sessions. The run's first batch will be number base+1. Resume
// does nothing and returns false unless the run is later than the current one.
//
// For run n, base is n*Numbers plus an offset. The offset is normally a positive random number that identifies the
// resuming process. The special offset 0 starts no run, and detaches the client instead: the client has stopped using
// its sessions, which stay open until run n or a later one resumes them.
//
// Resume also records in Process.Renewal whether the locks are safe to take over. If Renewal%Numbers is 0, no run of
// the client is using them. Otherwise one may be.
func (r *Registry) Resume(replica, epoch, base uint64) bool {
	p := r.Process(replica, epoch)
	if p == nil || base <= p.Batch || base/Numbers == p.Batch/Numbers && p.Batch%Numbers != 0 {
		return false
	}
	inUse := p.Renewal%Numbers != 0
	p.Batch, p.Renewal = base, base-base%Numbers
	if inUse && base%Numbers != 0 {
		p.Renewal++ // the previous run may still be using the locks
	}
	return true
}

// An Admission is the decision whether to apply a batch.
type Admission uint8

const (
	Fresh     Admission = iota + 1 // the next batch in sequence: apply it
	Duplicate                      // already applied: ignore it
	Gap                            // an earlier batch is missing: ignore it, the process will resend it
	Stranger                       // from a process that is not registered with this epoch: ignore it
)

// String returns the name of a in lower case, or "verdict?" for an unknown value.
func (a Admission) String() string {
	switch a {
	case Fresh:
		return "fresh"
	case Duplicate:
		return "duplicate"
	case Gap:
		return "gap"
	case Stranger:
		return "stranger"
	}
	return "verdict?"
}

// Admit classifies batch n of a process and, if it is Fresh, records it as applied. This is the duplicate detection in
// section 6.3 of Ongaro's Raft thesis, whose client session corresponds to a Process here. Batches are strictly
// ordered, so no responses need to be cached.
func (r *Registry) Admit(replica, epoch, n uint64) Admission {
	p := r.Process(replica, epoch)
	switch {
	case p == nil:
		return Stranger
	case n <= p.Batch:
		return Duplicate
	case n > p.Batch+1:
		return Gap
	}
	p.Batch = n
	return Fresh
}

// Number guards against the reuse of lock request numbers: it records n in Process.Claimed as the highest number that
// the process of session id has used. It does nothing and returns false if the process has already used n or a higher
// number, or if the epoch is not current.
func (r *Registry) Number(id ID, n uint64) bool {
	p := r.Process(id.Replica, id.Epoch)
	if p == nil || n <= p.Claimed {
		return false
	}
	p.Claimed = n
	return true
}

// Open adds a session to the registry. It returns false if the epoch of its process is not current.
func (r *Registry) Open(s Session) bool {
	p := r.Process(s.ID.Replica, s.ID.Epoch)
	if p == nil {
		return false
	}
	if p.sessions == nil {
		p.sessions = make(map[uint64]*Session)
	}
	p.sessions[s.ID.Seq] = &s
	return true
}

// Session returns a live session, or nil.
func (r *Registry) Session(id ID) *Session {
	p := r.Process(id.Replica, id.Epoch)
	if p == nil {
		return nil
	}
	return p.sessions[id.Seq]
}

// ShortestTTL returns the shortest TTL of all sessions, or 0 if there is none.
func (r *Registry) ShortestTTL() (shortest time.Duration) {
	for _, p := range r.processes {
		for _, s := range p.sessions {
			if shortest == 0 || s.TTL < shortest {
				shortest = s.TTL
			}
		}
	}
	return shortest
}

// LongestTTL returns the longest TTL of all sessions, or 0 if there is none.
func (r *Registry) LongestTTL() (longest time.Duration) {
	for _, p := range r.processes {
		for _, s := range p.sessions {
			longest = max(longest, s.TTL)
		}
	}
	return longest
}

// Close removes a session from the registry and returns it, or nil if it is not there.
func (r *Registry) Close(id ID) *Session {
	s := r.Session(id)
	if s != nil {
		delete(r.processes[id.Replica].sessions, id.Seq)
	}
	return s
}

// Expire removes and returns those sessions of a process whose TTL is at most ttl. It does nothing if renewal is no
// longer the process's last one, which means that the process has renewed in the meantime.
func (r *Registry) Expire(replica, epoch, renewal uint64, ttl time.Duration) []*Session {
	p := r.Process(replica, epoch)
	if p == nil || p.Renewal != renewal {
		return nil
	}
	var ended []*Session
	for s := range p.Sessions() {
		if s.TTL <= ttl {
			ended = append(ended, s)
			delete(p.sessions, s.ID.Seq)
		}
	}
	return ended
}

// Forget removes a client without sessions from the registry, and returns it. It does nothing, and
// returns nil, if the client's TTL is longer than ttl, or renewal is no longer its last one.
func (r *Registry) Forget(replica, epoch, renewal uint64, ttl time.Duration) *Process {
	p := r.Process(replica, epoch)
	if p == nil || p.TTL == 0 || p.TTL > ttl || p.Renewal != renewal || len(p.sessions) > 0 {
		return nil
	}
	delete(r.processes, replica)
	return p
}

// ForgetReplica removes the process of a replica that has left the cluster, if it is registered. It does nothing and
// returns false if the process has a session, or if the ID is in the range of the clients.
func (r *Registry) ForgetReplica(replica uint64) bool {
	if p := r.processes[replica]; replica >= FirstClient || p != nil && len(p.sessions) > 0 {
		return false
	}
	delete(r.processes, replica)
	return true
}

// Restore registers p, without its sessions. It serves both to load a process from a snapshot and to add a new client.
// It returns false if p.Replica is already registered.
func (r *Registry) Restore(p Process) bool {
	if r.processes[p.Replica] != nil {
		return false
	}
	p.sessions = nil
	r.put(&p)
	return true
}
