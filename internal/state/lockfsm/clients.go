package lockfsm

import (
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A client is a process without a replica. The log gives it a number when it is enrolled, and from then
// on it is a process as any other. It is known by its key, the hash of a secret that it made itself, so
// that the same command, coming late or twice, gives it the same number.

// enrol makes a client known. With several groups, the first one gives the number, and the command for
// the others has it. A client that a group has forgotten never comes back there: what it said may still
// arrive, and would be taken for new.
func (f *FSM) enrol(c *wire.Command, epoch uint64) {
	number, key := c.Replica, c.More.Storage
	if f.clientNumbers[key] != 0 {
		return
	}
	if number == 0 {
		number = f.clients.Next()
	}
	e := Effect{Kind: Enrolled, Session: sessions.ID{Replica: number, Epoch: epoch}}
	if ttlOf(c) == 0 || !sessions.IsClient(number) || number > wire.LastClient(f.level) || number <= f.clients.Forgotten || // without a TTL it would stay for ever
		!f.registry.Restore(sessions.Process{Replica: number, Epoch: epoch, TTL: ttlOf(c), Key: key}) {
		e.Cause = CauseStranger
		f.emit(e)
		return
	}
	f.clients.Last = max(f.clients.Last, number)
	f.clientNumbers[key] = number
	f.emit(e)
}

// isClient reports whether id belongs to a live client.
func (f *FSM) isClient(id sessions.ID) bool {
	return wire.IsClient(f.registry.Process(id.Replica, id.Epoch))
}

// usedByClient reports whether a client has this number, or may have had it. No replica may boot
// under it: the entries of the two could not be told apart.
func (f *FSM) usedByClient(number uint64) bool {
	if id := f.registry.Present(number); !id.IsZero() {
		return f.isClient(id)
	}
	// Each new owner of a slot boots in its table. Its epoch is a token, so no entry of a forgotten client matches it.
	return !f.inSlot && sessions.IsClient(number) && number <= f.clients.Forgotten
}

// NextClient returns the next free client number, and what a command must request to get it. That is 0,
// for "the next one", unless the id of a replica is in the way. The proposer skips such ids and the
// rules do not, so that all releases apply the command alike.
func (v View) NextClient() (next, request uint64) {
	next = v.f.clients.Next()
	for !v.f.registry.Present(next).IsZero() {
		next++
		request = next
	}
	return next, request
}

// resumeClient begins another incarnation of a client. It has the sessions and holds of the former one, and none of its waits: the
// former one could still hear of a later grant. All waits leave before any lock is granted, so that none is granted to one of them.
func (f *FSM) resumeClient(c *wire.Command, at int64) {
	client := sessions.ID{Replica: c.Replica, Epoch: c.Epoch}
	if !f.isClient(client) || c.Epoch == wire.HostedEpoch || !f.registry.Resume(c.Replica, c.Epoch, c.Renewal) {
		return
	}
	p := f.registry.Process(c.Replica, c.Epoch)
	f.emit(Effect{Kind: Resumed, Session: client, N: p.Batch})
	f.emit(Effect{Kind: Renewed, Session: client, N: p.Renewal})
	var left []*queue.Queue
	for s := range p.Sessions() {
		own := f.table.members[f.table.member(s.ID)].claims
		for _, seq := range slices.Sorted(maps.Keys(own)) {
			wait := own[seq]
			if wait.Holds() {
				continue
			}
			f.stop(wait)
			for _, part := range wait.Parts() {
				left = append(left, part.Queue())
				f.emit(Effect{Kind: Left, Session: s.ID, Hold: seq, Name: part.Queue().Name, Cause: causeRestarted})
				f.table.leave(part)
			}
			f.table.unindex(wait)
		}
	}
	for _, l := range left {
		if f.table.has(l) { // a queue may stand twice and be gone by now
			f.promote(l, at)
		}
	}
	f.renewTokens(p)
}

// renewTokens gives everything that a client holds a new token, so that stores refuse what its former incarnation still writes. One
// is enough for all, since only the tokens of one name are ever compared. Readers share theirs with others, and keep it.
func (f *FSM) renewTokens(p *sessions.Process) {
	for s := range p.Sessions() {
		for _, own := range f.table.members[f.table.member(s.ID)].claims {
			f.spend(own, causeRestarted)
		}
	}
	f.token++
	for s := range p.Sessions() {
		own := &f.table.members[f.table.member(s.ID)]
		for r := own.first; r != 0; r = f.table.at(r).next {
			f.table.touch(r.page(), f.table.nameAt(r))
			f.table.at(r).token = f.token
		}
		for _, c := range own.claims {
			if c.Mode == queue.Shared {
				continue
			}
			for _, part := range c.Parts() {
				f.table.touchQueue(part.Queue())
				part.Token = f.token
				delete(f.table.indexes, part.Queue()) // it has the former token
			}
		}
		if f.watched {
			f.table.each(s.ID, func(c *queue.Claim, name string) {
				if c.Mode != queue.Shared {
					f.emit(Effect{Kind: Settled, Session: s.ID, Hold: c.Seq, Name: f.keep(name), Token: f.token})
				}
			})
		}
	}
}

// link tells through which replica a client speaks: the one that passes its renewal on. It is no part of the state.
func (f *FSM) link(c *wire.Command, replica uint64) {
	if replica != 0 && wire.IsClient(f.registry.Process(c.Replica, c.Epoch)) {
		f.emit(Effect{Kind: Linked, Session: sessions.ID{Replica: c.Replica, Epoch: c.Epoch}, N: replica})
	}
}

// forgetClient forgets a client that has no session left and was not renewed.
func (f *FSM) forgetClient(c *wire.Command) {
	if p := f.registry.Forget(c.Replica, c.Epoch, c.Renewal, ttlOf(c)); p != nil {
		delete(f.clientNumbers, p.Key)
		delete(f.parents, p.Replica)
		f.clients.Forgotten = max(f.clients.Forgotten, p.Replica)
		f.emit(Effect{Kind: Dropped, Session: sessions.ID{Replica: p.Replica, Epoch: p.Epoch}})
	}
}

// Client returns the client that is known by a key, or the zero ID.
func (v View) Client(key [16]byte) sessions.ID {
	for epoch := range uint64(wire.HostedEpoch) {
		if p := v.f.registry.Process(v.f.clientNumbers[key], epoch+1); p != nil {
			return sessions.ID{Replica: p.Replica, Epoch: p.Epoch}
		}
	}
	return sessions.ID{}
}

// ApplyAll applies an entry of the log, which may be a bundle of several: one after the other, as if each had stood there
// alone. It tells the effects of each that has any, as Apply returns them.
func (f *FSM) ApplyAll(cmd []byte, tell func([]Effect)) {
	f.bundled = append(f.bundled[:0], cmd)
	if wire.VersionOf(cmd) <= f.speaks {
		f.bundled = wire.Unbundle(f.bundled[:0], cmd)
	}
	for _, entry := range f.bundled {
		if effects := f.Apply(entry); len(effects) > 0 {
			tell(effects)
		}
	}
	clear(f.bundled)
}

// ApplyDecoded is Apply for an entry that was never encoded. Its process has checked all that decoding would, and says nothing of a version
// that is not in force.
func (f *FSM) ApplyDecoded(e *wire.Entry) []Effect {
	f.forgetEffects()
	if f.halted != 0 {
		return nil
	}
	return f.apply(e)
}

func (f *FSM) forgetEffects() {
	clear(f.effects) // they hold on to what they name
	f.effects, f.names = f.effects[:0], f.names[:0]
	if cap(f.effects) > manyEffects {
		f.effects, f.names = nil, nil
	}
}
