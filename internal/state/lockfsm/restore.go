package lockfsm

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// Restore builds a state machine from a snapshot, supporting feature levels up to maxLevel. If the snapshot itself is
// at fault, the error matches wire.ErrMalformed or wire.ErrVersion.
func Restore(r io.Reader, maxLevel byte) (*FSM, error) {
	return restore(r, maxLevel, false /* clientOnly */)
}

// restore implements Restore. clientOnly means that the snapshot has only one client's part of the state.
func restore(r io.Reader, maxLevel byte, clientOnly bool) (*FSM, error) {
	src, head, err := wire.ReadSnapshot(r)
	if err == nil && head.Level > maxLevel {
		err = &wire.VersionError{Version: head.Level}
	}
	if err != nil {
		return nil, err
	}
	f := New(maxLevel)
	// head.Origin identifies the backup, if any, that the cluster was bootstrapped from.
	f.level, f.token, f.restoredBackup, f.clientAllocator = head.Level, head.Token, head.Origin, head.Clients
	f.registry, f.clusterID = head.Registry, head.Identity
	for _, p := range head.DiskBindings {
		f.bindDisk(p.Replica, p.DiskID)
	}
	f.effects = nil // discard the output events that bindDisk emitted
	// There are client bindings only if the snapshot is of a slot (a shard of the in-memory fast tier). A slot gives a
	// client number to every process that uses it, even to a process that runs a replica. A binding maps that number to
	// the process's own replica ID and epoch.
	for _, b := range head.ClientBindings {
		f.replicaOfClient[b.Client] = b.HostProcess
	}
	for i := range head.Jobs {
		f.addJob(&head.Jobs[i])
	}
	for p := range f.registry.Processes() {
		if wire.IsEnrolledClient(p) {
			f.clientNumbers[p.Key] = p.Replica // a client (a process without a replica) has a unique key, and its number in Replica
		}
		for s := range p.Sessions() {
			f.table.addSession(s.ID)
		}
	}
	f.table.init()
	seqsBySession := make(map[sessions.ID][]uint64)
	for {
		q, err := src.Queue()
		if err == io.EOF {
			if err = f.checkRequestSeqs(seqsBySession); err == nil && clientOnly {
				return f, nil // a client snapshot lacks other processes' claims and runs no timers
			}
			if err = errors.Join(err, f.checkQueues(), f.loadServiceSessions(head.ServiceSessions)); err == nil {
				f.restoreTimers()
				return f, nil
			}
		} else if err == nil {
			err = f.loadQueue(q, seqsBySession)
		}
		if err != nil {
			return nil, err
		}
	}
}

// checkRequestSeqs returns an error if a session has two lock requests with the same sequence number. On entry,
// seqsBySession has the numbers of the single-name requests. A multi-name request has one claim in each of its queues
// but must count once. checkRequestSeqs therefore adds these numbers itself, after the snapshot reader has linked the
// claims of each request.
func (f *FSM) checkRequestSeqs(seqsBySession map[sessions.ID][]uint64) error {
	for q := range f.table.allQueues {
		for _, holdersOrWaiters := range []func(func(*queue.Claim) bool){q.Holders(), q.Waiters()} {
			for c := range holdersOrWaiters {
				if c.Joint() && c.Parts()[0] == c {
					seqsBySession[c.Session] = append(seqsBySession[c.Session], c.Seq)
				}
			}
		}
	}
	for id, seqs := range seqsBySession {
		slices.Sort(seqs)
		for i := range seqs[1:] {
			if seqs[i] == seqs[i+1] {
				return fmt.Errorf("%w: claim %s/%d appears twice", wire.ErrMalformed, id, seqs[i])
			}
		}
	}
	return nil
}

// loadQueue validates a queue from a snapshot, adds it to the table and starts its lock delays, which block grants for
// a while after a lost hold. It adds the numbers of its single-name requests to seqsBySession.
func (f *FSM) loadQueue(q *queue.Queue, seqsBySession map[sessions.ID][]uint64) error {
	if q.Empty() || f.table.queue(q.Name) != nil || f.table.pageLacksRoom(PageOf(Hash(q.Name)), 1 /* new lock */) {
		return fmt.Errorf("%w: queue %q is empty, appears twice, or does not fit in its page of the lock table", wire.ErrMalformed, q.Name)
	}
	for _, holdersOrWaiters := range []func(func(*queue.Claim) bool){q.Holders(), q.Waiters()} {
		for c := range holdersOrWaiters {
			if err := f.checkClaim(c); err != nil {
				return fmt.Errorf("%w: %q: claim %s/%d %w", wire.ErrMalformed, q.Name, c.Session, c.Seq, err)
			}
			if !c.Joint() {
				seqsBySession[c.Session] = append(seqsBySession[c.Session], c.Seq)
			}
		}
	}
	// A lock delay takes its ID from the token counter. Its timer belongs to no request, so the timer's RequestSeq
	// field is reused for the delay's ID.
	for _, delay := range q.Delays() {
		id := TimerID{RequestSeq: delay.ID, Kind: LockDelay}
		if _, twice := f.timers[id]; twice || delay.ID > uint64(f.token) {
			return fmt.Errorf("%w: %q: delay %d appears twice or has an ID above the token counter", wire.ErrMalformed, q.Name, delay.ID)
		}
		f.timers[id] = timer{queue: q, d: delay.For}
	}
	f.table.loadQueue(q)
	return nil
}

// loadQueue inserts a queue from a snapshot.
func (t *table) loadQueue(q *queue.Queue) {
	pos := newCursor(Hash(q.Name), q.Name)
	if c := q.Alone(); c != nil { // the only claim of an uncontended lock, which is stored as a compact record
		t.addClaimRecord(pos, c)
		return
	}
	t.addQueue(pos.page, q)
	t.numLocks++
	for c := range q.Holders() {
		t.loadClaim(c)
	}
	for c := range q.Waiters() {
		t.loadClaim(c)
		t.sessions[t.sessionIndex(c.Session)].waits++
	}
}

// loadClaim adds a claim from a snapshot to its session's entry. For a multi-name request, it adds the claim with the
// lowest name.
func (t *table) loadClaim(c *queue.Claim) {
	if c.Is(queue.Leaving) { // released, but held until its MinHold elapses; it no longer belongs to the session
		return
	}
	if first := t.sessions[t.sessionIndex(c.Session)].claims[c.Seq]; first == nil || c.Queue().Name < first.Queue().Name {
		t.addToSession(c)
	}
}

func (f *FSM) checkClaim(c *queue.Claim) error {
	switch p := f.registry.Process(c.Session.Replica, c.Session.Epoch); {
	case c.Token > f.token:
		return fmt.Errorf("has token %s, which was never granted", c.Token)
	case c.Is(queue.Leaving) && c.Holds():
		return nil // Leaving marks a released hold that remains for its MinHold; it may outlive its session
	case f.table.sessionIndex(c.Session) == 0:
		return errors.New("belongs to a session that is not in the registry")
	case c.Seq > p.Claimed: // the sequence number of the process's last claim (lock request)
		return errors.New("has a higher number than the last request of its process")
	}
	return nil
}

// checkQueues returns an error if any waiter could be granted its lock. It must run after all queues are loaded.
func (f *FSM) checkQueues() error {
	for q := range f.table.allQueues {
		if q.Next() != nil {
			return fmt.Errorf("%w: %q: a waiter could be granted the lock", wire.ErrMalformed, q.Name)
		}
	}
	return nil
}

// restoreTimers recreates the claims' timers that were running when the snapshot was taken; loadQueue has done so for
// lock delays. Each timer restarts from its full duration, so none fires early.
func (f *FSM) restoreTimers() {
	for q := range f.table.allQueues {
		for c := range q.Waiters() {
			// Every wait in the lock service (the API for programs in other languages) needs a timer. Normally that is
			// a ClaimTimeout, which the snapshot stores. A wait that began before the cluster was upgraded to such
			// timeouts has none, and gets the legacy WaitTimeout of the session's TTL.
			if _, hasTimeout := f.claimTimeout(c.Session, c.Seq); f.isServiceClient(c.Session) && !hasTimeout {
				f.timers[TimerID{c.Session, c.Seq, WaitTimeout}] = timer{claim: c, d: f.registry.Session(c.Session).TTL}
			}
		}
		for c := range q.Holders() {
			if c.Terms == nil { // no time limits
				continue
			}
			if c.Terms.MinHold > 0 && !c.Is(queue.Matured) { // Matured is set once MinHold has elapsed
				f.timers[TimerID{c.Session, c.Seq, MinHold}] = timer{claim: c, d: c.Terms.MinHold}
			}
			if c.Is(queue.Started) && !c.Is(queue.Leaving) && c.Terms.MaxHold > 0 { // Started is set once the MaxHold timer runs
				f.timers[TimerID{c.Session, c.Seq, MaxHold}] = timer{claim: c, d: c.Terms.MaxHold}
			}
		}
	}
}
