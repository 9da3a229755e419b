package lockfsm

import (
	"strings"
	"time"
	"unsafe"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// lockFSM is the rules and nothing else: a pure function of the log. An entry goes
// in, effects come out as data. It reads no clock and no option, starts nothing
// and waits for nothing; equal logs give equal states, effects and snapshots.
//
// It is not safe for concurrent use.
type FSM struct {
	level    byte          // the highest version of any entry: what every replica that goes on speaks; it only grows
	token    fencing.Token // the last one granted; one counter for all names, so that an idle name costs nothing
	before   fencing.Token // the last one granted before this entry
	registry *sessions.Registry
	table    table
	times    map[TimeID]runningTime // what the leader is to tell the end of
	jobs     map[string]*wire.Job

	origin   wire.Origin // the backup that the cluster was bootstrapped from
	identity wire.Identity

	pairs map[uint64][16]byte // the storage that each replica id belongs to, for good
	made  []wire.Paired       // those of pairs that nobody has asked for yet: see takePairs

	clients       wire.Clients
	clientNumbers map[[16]byte]uint64 // by their keys
	hosted        map[sessions.ID]*hostedState
	parents       map[uint64]sessions.ID // of the clients of a slot that live in replicas

	watched bool // effects for watchers are told too; decides nothing
	inSlot  bool // this is the table of a slot of the fast tier: see Reach
	speaks  byte // the highest version that is known here
	halted  byte // the higher version of what was met that is not known here, or 0: then for good
	bundled [][]byte
	entry   wire.Entry
	effects []Effect
	names   []byte // of locks that the effects name and that are no more
}

// manyEffects is how many effects' room is kept from one entry to the next. An
// entry that ends a process may have millions, and is rare.
const manyEffects = 1 << 16

func New(speaks byte) *FSM {
	return &FSM{level: wire.BaseVersion, speaks: speaks, table: table{page: &noPages},
		registry: new(sessions.Registry), times: make(map[TimeID]runningTime), jobs: make(map[string]*wire.Job),
		pairs: make(map[uint64][16]byte), clientNumbers: make(map[[16]byte]uint64),
		hosted: make(map[sessions.ID]*hostedState), parents: make(map[uint64]sessions.ID)}
}

// Apply applies one entry and returns its effects, which are good until the next
// call. What is malformed has none, on every replica alike. An entry of a newer
// version halts this replica's state machine: it cannot know what the others did.
func (f *FSM) Apply(cmd []byte) []Effect {
	f.forgetEffects()
	if f.halted != 0 {
		return nil
	}
	version, e := wire.VersionOf(cmd), &f.entry
	if version > f.speaks {
		return f.Outgrown(version)
	}
	if wire.DecodeEntry(cmd, e) != nil {
		return nil
	}
	f.reach(version)
	return f.apply(e)
}

func (f *FSM) apply(e *wire.Entry) []Effect {
	f.before = f.token
	speaker := sessions.ID{Replica: e.Replica, Epoch: e.Epoch}
	if e.Batch == 0 {
		f.outside(e)
	} else if f.admitBatch(speaker, e) {
		f.commands(speaker, e)
	}
	return f.effects
}

// Outgrown stops this replica's state machine for good: something has a version that is
// not known here.
func (f *FSM) Outgrown(version byte) []Effect {
	f.halted = version
	f.effects = append(f.effects[:0], Effect{Kind: Halted})
	return f.effects
}

// reach notes that the log has an entry of a version. Who does not know it has stopped
// there, so from now on everybody who goes on knows it.
func (f *FSM) reach(version byte) {
	if version > f.level {
		f.level = version
		f.emit(Effect{Kind: Raised, N: uint64(version)})
	}
}

// warmAhead is how many commands' memory is asked for before the first of them is
// applied.
const warmAhead = 32

// commands applies the commands of a batch.
func (f *FSM) commands(speaker sessions.ID, e *wire.Entry) {
	var hashes [warmAhead]uint32
	for rest := e.Commands; len(rest) > 0; {
		some := rest[:min(len(rest), warmAhead)]
		rest = rest[len(some):]
		for i := range some {
			c := &some[i]
			if c.Op == wire.Acquire && c.Lock == 0 { // what is not decoded has it
				c.Lock = Hash(c.Name)
			}
			hashes[i] = c.Lock
		}
		f.table.warm(hashes[:len(some)])
		for i := range some {
			f.command(speaker, e.At, &some[i])
		}
	}
}

// keep returns a name of the table that is good for as long as the effects are.
func (f *FSM) keep(name string) string {
	at := len(f.names)
	f.names = append(f.names, name...)
	return unsafe.String(unsafe.SliceData(f.names[at:]), len(name))
}

func (f *FSM) emit(e Effect) { f.effects = append(f.effects, e) }

// outside applies an entry that stands outside its process's stream of batches:
// what may be applied late or twice and still be right.
func (f *FSM) outside(e *wire.Entry) {
	for i := range e.Commands {
		switch c := &e.Commands[i]; c.Op {
		case wire.Boot:
			f.boot(e)
		case wire.Expire:
			if f.View().Reprieved(c.Replica) {
				continue
			}
			f.end(f.registry.Expire(c.Replica, c.Epoch, c.Renewal, ttlOf(c)), CauseExpired, "", e.At)
			f.forgetClient(c)
		case wire.Due:
			f.due(TimeID{c.More.Who, c.Hold, timeKind(c.More.What)}, e.At)
		case wire.Restore:
			f.restorePart(c.More.Part)
		case wire.Pair:
			f.pair(c.Replica, c.More.Storage)
		case wire.Identify:
			f.identify(*c.More.Identity)
		case wire.Enrol:
			f.enrol(c, 1)
		case wire.Resume:
			f.resumeClient(c, e.At)
		case wire.Renew:
			f.renew(c.Replica, c.Epoch, c.Renewal)
			f.link(c, e.Replica)
		}
	}
	f.renew(e.Replica, e.Epoch, e.Renewal)
}

func (f *FSM) boot(e *wire.Entry) {
	speaker := sessions.ID{Replica: e.Replica, Epoch: e.Epoch}
	if f.usedByClient(e.Replica) {
		f.emit(Effect{Kind: Booted, Session: speaker, Cause: CauseStranger})
		return
	}
	before, ok := f.registry.Boot(e.Replica, e.Epoch)
	if !ok {
		f.emit(Effect{Kind: Booted, Session: speaker, Cause: CauseStranger})
		return
	}
	f.end(before, causeRestarted, "", e.At)
	f.emit(Effect{Kind: Booted, Session: speaker})
}

func (f *FSM) renew(replica, epoch, renewal uint64) {
	if renewal > 0 && f.registry.Renew(replica, epoch, renewal) {
		f.emit(Effect{Kind: Renewed, Session: sessions.ID{Replica: replica, Epoch: epoch}, N: renewal})
	}
}

// admitBatch reports whether the entry's commands are to be applied. The renewal
// that travels with them counts in any case: it says that the process lives, not
// what it wants.
func (f *FSM) admitBatch(speaker sessions.ID, e *wire.Entry) bool {
	f.renew(e.Replica, e.Epoch, e.Renewal)
	var why Cause
	switch admission := f.registry.Admit(e.Replica, e.Epoch, e.Batch); {
	case admission == sessions.Duplicate:
		why = causeDuplicate
	case admission == sessions.Gap:
		why = CauseGap
	case admission == sessions.Stranger, f.isHosted(speaker):
		why = CauseStranger
	}
	f.emit(Effect{Kind: Batch, Session: speaker, N: e.Batch, Cause: why})
	return why == 0
}

func (f *FSM) command(id sessions.ID, at int64, c *wire.Command) {
	id.Seq = c.Session
	switch c.Op {
	case wire.Open:
		f.open(id, at, c)
	case wire.Close:
		if s := f.registry.Close(id); s != nil {
			f.end([]*sessions.Session{s}, CauseClosed, "", at)
		} else {
			f.emit(Effect{Kind: Ended, Session: id, Cause: causeSession})
		}
	case wire.Acquire:
		f.acquire(id, at, c)
	case wire.Release, wire.Cancel:
		f.giveBack(id, at, c)
	case wire.Take, wire.Linger:
		f.take(id, at, c)
	case wire.Settle:
		f.settle(id, at, c)
	case wire.Start:
		f.start(id, c)
	case wire.Downgrade:
		f.answer(id, c, f.downgrade(id, at, c))
	case wire.Resize:
		f.answer(id, c, f.resize(at, c))
	case wire.Revoke:
		f.answer(id, c, f.revoke(at, c))
	case wire.Evict:
		f.answer(id, c, f.evict(at, c))
	case wire.Ask:
		f.answer(id, c, f.ask(c))
	case wire.Publish:
		f.answer(id, c, f.publish(id, c))
	case wire.HandOver:
		f.answer(id, c, f.handOver(id, at, c))
	case wire.Claim:
		f.answer(id, c, f.claimTick(id, at, c))
	case wire.Forget:
		f.answer(id, c, f.forgetJob(c))
	case wire.Reserve:
		f.token += fencing.Token(min(c.More.Of, wire.MaxReserve))
		f.emit(Effect{Kind: Answered, Session: id, Hold: c.More.Call, N: uint64(f.token)})
	case wire.Advance:
		f.token = max(f.token, c.More.Token)
		f.answer(id, c, 0)
	case wire.Bind:
		f.bind(id, c.More.Who)
	case wire.OpenHosted, wire.OpenNumbered:
		f.answer(id, c, f.openHosted(at, c))
	case wire.OnBehalf:
		hold, why := f.onBehalf(id.Replica, at, c)
		f.emit(Effect{Kind: Answered, Session: id, Hold: c.More.Call, N: hold, Cause: why})
	}
}

func (f *FSM) open(id sessions.ID, at int64, c *wire.Command) {
	f.registry.Open(sessions.Session{ID: id, TTL: ttlOf(c), Owner: strings.Clone(c.Owner), OpenedAt: at})
	f.table.enroll(id)
	f.emit(Effect{Kind: Opened, Session: id})
}

func ttlOf(c *wire.Command) time.Duration {
	return time.Duration(min(c.TTL, uint64(wire.MaxTTL/time.Millisecond))) * time.Millisecond
}

func (f *FSM) acquire(id sessions.ID, at int64, c *wire.Command) {
	e := Effect{Kind: Refused, Session: id, Hold: c.Hold, Name: c.Name}
	switch {
	case f.table.member(id) == 0:
		e.Cause = causeSession
	case !f.registry.Number(id, c.Hold):
		e.Cause = causeRepeated // no honest process does this; two claims under one number could not be told apart
	case queue.Mode(c.Mode) != queue.Exclusive: // any other comes as a take
		e.Cause = CauseMode
	default:
		f.enter(&e, at, c)
	}
	f.emit(e)
}

// enter grants the lock, or gives the claim its place in the queue, or neither.
func (f *FSM) enter(e *Effect, at int64, c *wire.Command) {
	s := f.table.seek(c.Lock, c.Name)
	switch {
	case s.free() && f.table.full(s.page, 1):
		e.Cause = CauseQueueFull
	case s.free():
		f.token++
		f.table.hold(s, record{seq: c.Hold, token: f.token, at: millisOf(at), member: f.table.member(e.Session)})
		e.Kind, e.Token, e.Mode, e.Plain = Granted, f.token, queue.Exclusive, true
	case s.counted():
		e.Cause = CauseMode
	case !c.Wait && !s.hopeful():
		e.Cause = CauseHeld
	case c.Wait && s.waiting() >= min(c.Limit, wire.MaxWaiters):
		e.Cause = CauseQueueFull
	default:
		l := f.table.edit(s)
		if !l.InUse() {
			l.SetLimit(0)
		}
		claim := &queue.Claim{Session: e.Session, Seq: c.Hold, Mode: queue.Mode(c.Mode), At: at}
		if !c.Wait {
			claim.State = queue.Tries
		}
		f.table.wait(l, claim)
		f.recall(l)
		e.Kind, e.Name = Queued, l.Name
	}
}

// promote grants a queue's lock to whoever is next, in the same entry that made it
// free. An acquisition of several names is granted them all at once, when it is
// next in every queue. Requests that only tried are refused if it is known to be in use.
func (f *FSM) promote(l *queue.Queue, at int64) {
	others := f.grantNext(l, at)
	left, refused := f.turnAway(l)
	if refused {
		others = append(others, f.grantNext(l, at)...) // what stood behind them
	}
	f.table.settle(l)
	for _, other := range append(others, left...) {
		if f.table.has(other) {
			f.promote(other, at)
		}
	}
}

// grantNext grants what a queue allows, and returns in which other queues that changed something.
func (f *FSM) grantNext(l *queue.Queue, at int64) (others []*queue.Queue) {
	for c := l.Next(); c != nil; c = l.Next() {
		for _, p := range c.Parts() {
			f.grant(p, at)
			if p.Queue() != l {
				others = append(others, p.Queue())
			}
		}
		if c.Terms != nil && c.Terms.MinHold > 0 {
			f.run(TimeID{c.Session, c.Seq, MinHold}, runningTime{claim: c, d: c.Terms.MinHold})
		}
	}
	return others
}

func (f *FSM) grant(c *queue.Claim, at int64) {
	l := c.Queue()
	f.table.touchQueue(l)
	token := l.Generation(c.Mode)
	if token.IsZero() {
		f.token++
		token = f.token
	}
	c.At = at
	if wire.IsHosted(c.Session) {
		f.grantedHosted(c)
	}
	f.table.served(c)
	l.Hold(c, token)
	if x := f.table.built(l); x != nil {
		x.granted(c)
	}
	if l.Waiting() > 0 {
		c.State &^= queue.Lingers // others want it: it is to be released to them
	}
	if f.inSlot && f.token-f.before > 2*wire.Block {
		c.State &^= queue.Lingers // each could be lost in this entry, and the owner has reserved few blocks for it
	}
	e := Effect{Kind: Granted, Session: c.Session, Hold: c.Seq, Name: l.Name, Token: c.Token, Mode: c.Mode, Plain: c.Plain()}
	if c.Is(queue.Lingers) {
		e.N = wire.Block
	}
	f.emit(e)
}

// giveBackLocked ends one acquisition, whether it holds or still waits. It is found by
// its session and number, and by the lock only where to look for it, so that it can
// never end another one. A release and a cancel are nearly the same here: what a
// cancel finds granted, its caller no longer wants. And since batches are applied
// in order, no acquire comes after its cancel.
func (f *FSM) giveBack(id sessions.ID, at int64, c *wire.Command) {
	e := Effect{Kind: Gone, Session: id, Hold: c.Hold}
	m := f.table.member(id)
	if m == 0 {
		f.emit(e)
		return
	}
	if r := f.table.held(m, c.Lock, c.Hold); r != 0 {
		if wire.IsHosted(id) {
			f.endLapse(id, c.Hold)
		}
		e.Kind, e.Name, e.Token = Released, f.keep(f.table.nameAt(r)), f.table.at(r).token
		f.table.drop(r, c.Lock)
		f.emit(e)
		return
	}
	own := f.table.members[m].claims[c.Hold]
	switch {
	case own == nil || Hash(own.Queue().Name) != c.Lock:
		f.emit(e)
	case c.Op == wire.Release:
		f.release(own, at)
	default:
		if own.Is(queue.Lingers) { // whoever cancels was never told of its grant, so only the first token is used
			f.table.touchQueue(own.Queue())
			own.State &^= queue.Lingers
		}
		f.part(own, Released, Left, 0, "", at)
	}
}

// release ends an acquisition in a queue at its owner's wish: now, or once it has been
// held for long enough.
func (f *FSM) release(c *queue.Claim, at int64) {
	if f.tooSoon(c) {
		f.retain(c)
		f.table.unindex(c)
		return
	}
	f.part(c, Released, Left, 0, "", at)
}

// part takes an acquisition out of its queues and grants each to whoever is next.
// What it says of it depends on whether it held or waited.
func (f *FSM) part(c *queue.Claim, held, waited Kind, why Cause, note string, at int64) {
	f.stop(c)
	lines := make([]*queue.Queue, 0, 1)
	for _, p := range c.Parts() {
		l := p.Queue()
		e := Effect{Kind: waited, Session: p.Session, Hold: p.Seq, Name: l.Name, Cause: why, Note: note}
		if p.Holds() {
			e.Kind, e.Token = held, p.Token
			f.spend(p, why)
		}
		f.table.leave(p)
		f.emit(e)
		lines = append(lines, l)
	}
	f.table.unindex(c)
	for _, l := range lines {
		f.promote(l, at)
	}
}

// end frees all that these sessions held, takes their waiters out of every queue,
// and grants each lock to whoever is next. The sessions are out of the registry already.
// All their claims leave before any lock is granted, so that none is granted to
// one of them.
func (f *FSM) end(over []*sessions.Session, why Cause, note string, at int64) {
	var lines []*queue.Queue
	for _, s := range over {
		f.forgetHosted(s.ID)
		if f.watched {
			f.tellLosses(s.ID, why, note)
		}
		lines = append(lines, f.table.dismiss(s.ID, func(c *queue.Claim) (stays bool) {
			if why == CauseClosed && f.tooSoon(c) {
				f.retain(c)
				return true
			}
			f.stop(c)
			f.spend(c, why)
			if why != CauseClosed {
				f.delay(c)
			}
			return false
		})...)
		f.emit(Effect{Kind: Ended, Session: s.ID, Cause: why, Note: note})
	}
	for _, l := range lines {
		if f.table.has(l) { // a queue may stand twice and be gone by now
			f.promote(l, at)
		}
	}
}

// tellLosses tells what a session that is about to end takes along.
func (f *FSM) tellLosses(id sessions.ID, why Cause, note string) {
	f.table.each(id, func(c *queue.Claim, name string) {
		e := Effect{Kind: Left, Session: id, Hold: c.Seq, Name: f.keep(name), Cause: why, Note: note}
		switch {
		case !c.Holds():
		case why != CauseClosed:
			e.Kind, e.Token = Lost, c.Token
		case f.tooSoon(c):
			return // it is kept, which is told then
		default:
			e.Kind, e.Token = Released, c.Token
		}
		f.emit(e)
	})
}

// Reach has the next tokens be larger than one that was reserved elsewhere, and the next clients have numbers that no table had which
// began before that: what a client has said there may still arrive. Each slot has its own range, since groups may count the same tokens.
func (f *FSM) Reach(slot int, token fencing.Token) {
	f.inSlot = true
	f.token = max(f.token, token)
	f.clients.Last = max(f.clients.Last, uint64(slot+1)<<49+uint64(token)%(1<<48))
}

// Mark captures the state at this moment, at a cost that does not grow with the
// number of locks. The capture is to be dropped by the caller.
func (f *FSM) Mark() (head []byte, c *Capture) { return f.head(), f.table.mark() }

// head returns what stands before the queues in a snapshot.
func (f *FSM) head() []byte {
	return wire.AppendHead(nil, wire.Head{Level: f.level, Token: f.token, Registry: f.registry, Queues: f.table.n,
		Jobs: f.jobList(), Origin: f.origin, Pairs: f.pairList(), Clients: f.clients,
		Identity: f.identity, Hosted: f.hostedList(), Bindings: f.View().Bindings()})
}

// HaltedAt returns the version at which this replica stopped for good, and the highest that
// is known here; 0 if it has not stopped.
func (f *FSM) HaltedAt() (version, speaks byte) { return f.halted, f.speaks }

// SetWatched says whether effects that nobody needs but those who watch are told.
func (f *FSM) SetWatched(watched bool) { f.watched = watched }

// IsWatched reports what setWatched was told.
func (f *FSM) IsWatched() bool { return f.watched }
