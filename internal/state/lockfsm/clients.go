package lockfsm

import (
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A client is a process without a replica. An Enroll command registers it and assigns it a number, and from then on the
// registry treats it like any other process: every Replica field that refers to the client contains that number. A
// client is identified by its key, the hash of a secret that it generated, so a late or duplicate Enroll command yields
// the same number.

// ordinaryClientEpoch is the fixed epoch of an ordinary client. Unlike a replica, a client does not count its restarts
// in its epoch, so the field is free to show the kind of client. The other value is wire.ServiceClientEpoch, for a
// caller of the lock service (the API for programs in other languages).
const ordinaryClientEpoch = 1

// registerClient adds a client to the registry. With several Raft groups, the first group assigns the number and the
// commands for the other groups carry it. A group never again accepts the number of a client that it has forgotten
// (removed after its expiry). Old entries with that number may still arrive, and would be mistaken for new ones. The
// client may register again under a new number.
func (f *FSM) registerClient(c *wire.Command, epoch uint64) {
	number, key := c.Replica, c.Extras.Key
	if f.clientNumbers[key] != 0 {
		return
	}
	if number == 0 {
		number = f.clientAllocator.Next()
	}
	e := Effect{Kind: ClientRegistered, Session: sessions.ID{Replica: number, Epoch: epoch}}
	// A TTL is required, because a client without one would never expire.
	if ttlOf(c) == 0 || !sessions.IsClient(number) || number > wire.MaxClientNumber(f.level) || number <= f.clientAllocator.HighestRemoved ||
		!f.registry.Restore(sessions.Process{Replica: number, Epoch: epoch, TTL: ttlOf(c), Key: key}) { // inserts the client
		e.Cause = CauseUnknownProcess
		f.emit(e)
		return
	}
	f.clientAllocator.Last = max(f.clientAllocator.Last, number)
	f.clientNumbers[key] = number
	f.emit(e)
}

// IsStaleClientNumber reports whether a number is not registered, and never can be.
func (v View) IsStaleClientNumber(number uint64) bool {
	return number <= v.f.clientAllocator.HighestRemoved && v.f.registry.Present(number).IsZero()
}

// isLiveClient reports whether id belongs to a client that is in the registry.
func (f *FSM) isLiveClient(id sessions.ID) bool {
	return wire.IsEnrolledClient(f.registry.Process(id.Replica, id.Epoch))
}

// idTakenByClient reports whether a client has this number or may have had it. A replica must not boot with such an ID,
// because its entries would be indistinguishable from the client's.
func (f *FSM) idTakenByClient(number uint64) bool {
	if id := f.registry.Present(number); !id.IsZero() { // the registered process with this number
		return f.isLiveClient(id)
	}
	// A removed client may have had the number. That is harmless if this FSM serves a slot (a shard of the in-memory
	// fast tier). There the replica that owns the slot registers with a fencing token as its epoch, which differs from
	// a client's epoch. An entry must match a process in both number and epoch, so the removed client's entries cannot
	// be mistaken for the owner's.
	return !f.inFastTier && sessions.IsClient(number) && number <= f.clientAllocator.HighestRemoved
}

// NextClient returns the next free client number, and the number to put in an Enroll command to get it. The latter is
// 0, meaning "assign the next one", unless the next number in sequence is a replica's ID. The state machine does not
// skip such IDs itself, because all versions of this library must apply the command identically. The proposer skips
// them instead.
func (v View) NextClient() (next, request uint64) {
	next = v.f.clientAllocator.Next()
	for !v.f.registry.Present(next).IsZero() {
		next++
		request = next
	}
	return next, request
}

// resumeClient starts a new incarnation (run) of a client. It keeps the sessions and holds but cancels all waits,
// because the previous incarnation may still be running: it could learn of a later grant and use the lock too. All
// waits are removed before any lock is granted, so that none of them receives a grant.
func (f *FSM) resumeClient(c *wire.Command, at int64) {
	client := sessions.ID{Replica: c.Replica, Epoch: c.Epoch}
	if !f.isLiveClient(client) || c.Epoch == wire.ServiceClientEpoch || !f.registry.Resume(c.Replica, c.Epoch, c.Renewal) {
		return
	}
	p := f.registry.Process(c.Replica, c.Epoch)
	f.emit(Effect{Kind: Resumed, Session: client, N: p.Batch}) // the client's batches of commands continue after number p.Batch
	f.emit(Effect{Kind: Renewed, Session: client, N: p.Renewal})
	var affected []*queue.Queue
	for s := range p.Sessions() {
		claims := f.table.sessions[f.table.sessionIndex(s.ID)].claims
		for _, seq := range slices.Sorted(maps.Keys(claims)) {
			wait := claims[seq]
			if wait.Holds() {
				continue
			}
			f.stopClaimTimers(wait)
			for _, part := range wait.Parts() {
				affected = append(affected, part.Queue())
				f.emit(Effect{Kind: Dequeued, Session: s.ID, RequestSeq: seq, Name: part.Queue().Name, Cause: causeRestarted})
				f.table.leave(part)
			}
			f.table.removeFromSession(wait)
		}
	}
	f.advanceQueues(affected, at)
	f.reissueTokens(p)
}

// reissueTokens gives all of a client's holds a new fencing token, so that stores reject writes from its previous
// incarnation. One token is enough, because tokens are compared only within a name. Shared holds keep their token,
// since other holders use it too.
func (f *FSM) reissueTokens(client *sessions.Process) {
	// A client that caches a lock grants it locally, with tokens from a reserved range. The new token must exceed them.
	for s := range client.Sessions() {
		for _, c := range f.table.sessions[f.table.sessionIndex(s.ID)].claims {
			f.skipCachedTokens(c, causeRestarted)
		}
	}
	f.token++
	for s := range client.Sessions() {
		entry := &f.table.sessions[f.table.sessionIndex(s.ID)]
		for r := entry.firstRecord; r != 0; r = f.table.recordAt(r).next { // uncontended holds, stored as compact records
			f.table.saveBeforeChange(r.page(), f.table.nameAt(r)) // copy-on-write for snapshots in progress
			f.table.recordAt(r).token = f.token
		}
		for _, c := range entry.claims {
			if c.Mode == queue.Shared {
				continue
			}
			for _, part := range c.Parts() {
				f.table.saveQueueBeforeChange(part.Queue())
				part.Token = f.token
				delete(f.table.indexes, part.Queue()) // the index is keyed by the old token
			}
		}
		if f.hasWatchers {
			f.table.eachHoldAndWait(s.ID, func(c *queue.Claim, name string) {
				if c.Mode != queue.Shared {
					f.emit(Effect{Kind: TokenChanged, Session: s.ID, RequestSeq: c.Seq, Name: f.copyName(name), Token: f.token})
				}
			})
		}
	}
}

// emitClientConnected emits an effect that says which replica a client is connected to: the one that forwarded its
// renewal. It changes no state.
func (f *FSM) emitClientConnected(c *wire.Command, replica uint64) {
	if replica != 0 && wire.IsEnrolledClient(f.registry.Process(c.Replica, c.Epoch)) {
		f.emit(Effect{Kind: ClientConnected, Session: sessions.ID{Replica: c.Replica, Epoch: c.Epoch}, N: replica})
	}
}

// forgetClient removes a client that has no sessions left and did not renew in time.
func (f *FSM) forgetClient(c *wire.Command) {
	if p := f.registry.Forget(c.Replica, c.Epoch, c.Renewal, ttlOf(c)); p != nil {
		delete(f.clientNumbers, p.Key)
		delete(f.replicaOfClient, p.Replica)
		f.clientAllocator.HighestRemoved = max(f.clientAllocator.HighestRemoved, p.Replica)
		f.emit(Effect{Kind: ClientForgotten, Session: sessions.ID{Replica: p.Replica, Epoch: p.Epoch}})
	}
}

// Client returns the client with the given key, or the zero ID.
func (v View) Client(key [16]byte) sessions.ID {
	for epoch := range uint64(wire.ServiceClientEpoch) { // try both kinds of client: epochs 1 and 2
		if p := v.f.registry.Process(v.f.clientNumbers[key], epoch+1); p != nil {
			return sessions.ID{Replica: p.Replica, Epoch: p.Epoch}
		}
	}
	return sessions.ID{}
}

// ApplyDecoded is like Apply for an entry that was never encoded. The proposer must have done all the validation that
// decoding does, and must not use operations above the current feature level.
func (f *FSM) ApplyDecoded(e *wire.Entry) []Effect {
	f.resetEffects()
	if f.haltLevel != 0 { // the FSM has stopped permanently at a feature level that this build does not support
		return nil
	}
	return f.apply(e)
}

func (f *FSM) resetEffects() {
	clear(f.effects) // drop references to the strings
	f.effects, f.names = f.effects[:0], f.names[:0]
	if cap(f.effects) > maxRetainedEffects {
		f.effects, f.names = nil, nil
	}
}

// CountClients returns the number of enrolled clients.
func (v View) CountClients() int { return len(v.f.clientNumbers) }
