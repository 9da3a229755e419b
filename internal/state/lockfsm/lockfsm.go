// Package lockfsm implements the deterministic state machine that the Raft log drives: sessions, locks, wait queues,
// fencing tokens and scheduled jobs.
//
// A lock request has one claim (queue.Claim) per name, either waiting or granted. The claims of a multi-name request
// are its parts, and any one of them can stand for the request. An uncontended exclusive lock without options is stored
// as a compact record, and every other lock as a queue of claims. A process may cache a lock (the flag queue.Lingers):
// it keeps the lock after a release and grants it again locally, with tokens from a range that the state machine sets
// aside.
package lockfsm

import (
	"strings"
	"time"
	"unsafe"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/nameset"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// An FSM is the lock state machine, a pure function of the log. It takes log entries and returns their results, such as
// grants, as Effect values. It reads no clock or configuration, starts no goroutines and never blocks, so equal logs
// produce equal states, effects and snapshots.
//
// An FSM is not safe for concurrent use.
type FSM struct {
	level            byte          // feature level: the highest version of any applied entry; never decreases
	token            fencing.Token // last token granted; one counter serves all names, so an idle name needs no state
	tokenBeforeEntry fencing.Token // value of token before the current entry
	registry         *sessions.Registry
	table            table
	timers           map[TimerID]timer // running timers; the leader proposes their expiry
	jobs             map[string]*wire.Job
	jobNames         nameset.Set // the keys of jobs, for reads by prefix
	tickBounds       tickBounds

	restoredBackup wire.Origin          // the backup that the cluster was bootstrapped from, and how many parts are applied
	clusterID      wire.ClusterIdentity // the random ID that distinguishes this cluster from all others

	diskIDs         map[uint64][16]byte // disk ID by replica ID; a binding never changes
	newDiskBindings []wire.DiskBinding  // bindings that TakeDiskBindings has not returned yet

	// A client is a process without a replica. Its number comes from the same space as replica IDs, and is stored in
	// the same Replica fields.
	clientAllocator wire.ClientCounters           // counters for assigning client numbers
	clientNumbers   map[[16]byte]uint64           // client number by client key
	serviceSessions map[sessions.ID]*serviceState // state of each session of the lock service, the API for programs in other languages
	// replicaOfClient is used only in a slot (a shard of the in-memory fast tier). A slot registers every process that
	// uses it as a client, even a process that runs a replica. For such a process, the map goes from its client number
	// to its own replica ID and epoch.
	replicaOfClient map[uint64]sessions.ID

	hasWatchers bool       // also emit the effects that only watchers need; does not affect the state
	wins        recentWins // does not affect the state
	isContended bool       // see TakeContention; does not affect the state
	inFastTier  bool       // this FSM runs in memory for one slot of the fast tier, not for a Raft group: see InitSlot
	maxLevel    byte       // highest version that this build supports
	haltLevel   byte       // the unsupported version that stopped this FSM permanently, or 0
	unbundled   [][]byte   // scratch space for the entries that ApplyAll unpacks from one log entry
	entry       wire.Entry // the log entry that Apply decoded last
	effects     []Effect   // effects of the current entry
	names       []byte     // backing store for the names of removed locks that effects refer to
}

// maxRetainedEffects bounds the capacity of the effect buffer that is reused between entries. An entry that ends a
// process may have millions of effects, but is rare.
const maxRetainedEffects = 1 << 16

// New returns an empty state machine that supports feature levels up to maxLevel.
func New(maxLevel byte) *FSM {
	return &FSM{level: wire.BaseVersion, maxLevel: maxLevel, table: table{pages: &noPages},
		registry: new(sessions.Registry), timers: make(map[TimerID]timer), jobs: make(map[string]*wire.Job),
		diskIDs: make(map[uint64][16]byte), clientNumbers: make(map[[16]byte]uint64),
		serviceSessions: make(map[sessions.ID]*serviceState), replicaOfClient: make(map[uint64]sessions.ID)}
}

// ApplyAll applies a log entry, which may be a bundle of several entries, in order. It calls onEffects with the effects
// of each entry that has any. The effects are valid until the next entry is applied.
func (f *FSM) ApplyAll(cmd []byte, onEffects func([]Effect)) {
	f.unbundled = append(f.unbundled[:0], cmd)
	if wire.VersionOf(cmd) <= f.maxLevel {
		f.unbundled = wire.Unbundle(f.unbundled[:0], cmd)
	}
	for _, entry := range f.unbundled {
		if effects := f.Apply(entry); len(effects) > 0 {
			onEffects(effects)
		}
	}
	clear(f.unbundled)
}

// TakeContention reports whether a request has had to wait since the last call, or has left a lock that others wait for.
func (f *FSM) TakeContention() bool {
	isContended := f.isContended
	f.isContended = false
	return isContended
}

// Apply applies one entry and returns its effects, which are valid until the next call. A malformed entry has no
// effects on any replica. An entry with an unsupported version halts the state machine, because it cannot know how the
// other replicas applied it.
func (f *FSM) Apply(cmd []byte) []Effect {
	f.resetEffects()
	if f.haltLevel != 0 {
		return nil
	}
	version, e := wire.VersionOf(cmd), &f.entry
	if version > f.maxLevel {
		return f.Halt(version)
	}
	if wire.DecodeEntry(cmd, e) != nil {
		return nil
	}
	f.raiseLevel(version)
	return f.apply(e)
}

func (f *FSM) apply(e *wire.Entry) []Effect {
	f.tokenBeforeEntry = f.token
	proposer := sessions.ID{Replica: e.Replica, Epoch: e.Epoch}
	if e.Batch == 0 {
		f.applyUnsequenced(e)
	} else if f.admitBatch(proposer, e) {
		f.applyCommands(proposer, e)
	}
	return f.effects
}

// Halt stops the state machine permanently because an entry or a snapshot has an unsupported version.
func (f *FSM) Halt(version byte) []Effect {
	f.haltLevel = version
	f.effects = append(f.effects[:0], Effect{Kind: Halted})
	return f.effects
}

// raiseLevel raises the feature level to the version of an entry. Replicas that do not support the version halt at that
// entry, so all remaining replicas support it.
func (f *FSM) raiseLevel(version byte) {
	if version > f.level {
		f.level = version
		f.emit(Effect{Kind: LevelRaised, N: uint64(version)})
	}
}

// prefetchChunkSize is the number of commands whose table memory is prefetched together before they are applied.
const prefetchChunkSize = 32

// applyCommands applies the commands of a batch.
func (f *FSM) applyCommands(proposer sessions.ID, e *wire.Entry) {
	var hashes [prefetchChunkSize]uint32
	for rest := e.Commands; len(rest) > 0; {
		chunk := rest[:min(len(rest), prefetchChunkSize)]
		rest = rest[len(chunk):]
		for i := range chunk {
			c := &chunk[i]
			if c.Op == wire.Acquire && c.NameHash == 0 { // an Acquire is encoded without its hash
				c.NameHash = Hash(c.Name)
			}
			hashes[i] = c.NameHash
		}
		f.table.prefetch(hashes[:len(chunk)])
		for i := range chunk {
			f.applyCommand(proposer, e.At, &chunk[i])
		}
	}
}

// copyName copies a name out of the table. The copy is valid until the next entry is applied.
func (f *FSM) copyName(name string) string {
	at := len(f.names)
	f.names = append(f.names, name...)
	return unsafe.String(unsafe.SliceData(f.names[at:]), len(name))
}

func (f *FSM) emit(e Effect) { f.effects = append(f.effects, e) }

// applyUnsequenced applies an entry without a batch number. Its commands are safe to apply late or twice.
func (f *FSM) applyUnsequenced(e *wire.Entry) {
	for i := range e.Commands {
		switch c := &e.Commands[i]; c.Op {
		case wire.Boot:
			f.boot(e)
		case wire.Expire:
			if f.View().HasSessionExtension(c.Replica) { // a lock-service caller has asked to keep its session beyond the TTL
				continue
			}
			f.endSessions(f.registry.Expire(c.Replica, c.Epoch, c.Renewal, ttlOf(c)), CauseExpired, noAuditNote, e.At)
			f.forgetClient(c)
		case wire.FireTimer:
			f.fireTimer(TimerID{c.Extras.Target, c.RequestSeq, timerKind(c.Extras.Kind)}, e.At)
		case wire.Restore:
			f.restorePart(c.Extras.Part)
		case wire.BindDisk:
			f.bindDisk(c.Replica, c.Extras.Key)
		case wire.ForgetReplica:
			f.forgetReplica(c.Replica)
		case wire.SetClusterID:
			f.setClusterID(*c.Extras.Identity)
		case wire.Enroll:
			f.registerClient(c, ordinaryClientEpoch)
		case wire.Resume:
			f.resumeClient(c, e.At)
		case wire.Renew:
			f.renew(c.Replica, c.Epoch, c.Renewal)
			f.emitClientConnected(c, e.Replica)
		}
	}
	f.renew(e.Replica, e.Epoch, e.Renewal)
}

func (f *FSM) boot(e *wire.Entry) {
	proposer := sessions.ID{Replica: e.Replica, Epoch: e.Epoch}
	if f.idTakenByClient(e.Replica) {
		f.emit(Effect{Kind: Booted, Session: proposer, Cause: CauseUnknownProcess})
		return
	}
	ended, ok := f.registry.Boot(e.Replica, e.Epoch)
	if !ok {
		f.emit(Effect{Kind: Booted, Session: proposer, Cause: CauseUnknownProcess})
		return
	}
	f.endSessions(ended, causeRestarted, noAuditNote, e.At)
	f.emit(Effect{Kind: Booted, Session: proposer})
}

func (f *FSM) renew(replica, epoch, renewal uint64) {
	if renewal > 0 && f.registry.Renew(replica, epoch, renewal) {
		f.emit(Effect{Kind: Renewed, Session: sessions.ID{Replica: replica, Epoch: epoch}, N: renewal})
	}
}

// admitBatch reports whether the entry is the proposer's next batch, so that its commands must be applied. The entry's
// lease renewal counts either way, because it only shows that the process is alive.
func (f *FSM) admitBatch(proposer sessions.ID, e *wire.Entry) bool {
	f.renew(e.Replica, e.Epoch, e.Renewal)
	var cause Cause
	switch admission := f.registry.Admit(e.Replica, e.Epoch, e.Batch); {
	case admission == sessions.Duplicate:
		cause = causeDuplicateBatch
	case admission == sessions.Gap:
		cause = CauseGap
	case admission == sessions.Stranger, f.isServiceClient(proposer):
		// Stranger means that the incarnation is not registered. A lock-service client has no batches of its own.
		cause = CauseUnknownProcess
	}
	f.emit(Effect{Kind: BatchApplied, Session: proposer, N: e.Batch, Cause: cause})
	return cause == NoCause
}

func (f *FSM) applyCommand(id sessions.ID, at int64, c *wire.Command) {
	id.Seq = c.Session
	switch c.Op {
	case wire.Open:
		f.openSession(id, at, c)
	case wire.Close:
		if s := f.registry.Close(id); s != nil {
			f.endSessions([]*sessions.Session{s}, CauseClosed, noAuditNote, at)
		} else {
			f.emit(Effect{Kind: Ended, Session: id, Cause: causeNoSession})
		}
	case wire.Acquire:
		f.acquire(id, at, c)
	case wire.Release, wire.Cancel:
		f.releaseOrCancel(id, at, c)
	case wire.AcquireWithOptions, wire.AcquireCached:
		f.acquireWithOptions(id, at, c)
	case wire.WriteBack: // a process stops caching a lock, and reports the last token that it granted locally
		f.endCaching(id, at, c)
	case wire.ConfirmGrant:
		f.confirmGrant(id, c)
	case wire.Downgrade:
		f.respond(id, c, f.downgrade(id, at, c))
	case wire.Resize:
		f.respond(id, c, f.resize(at, c))
	case wire.Revoke:
		f.respond(id, c, f.revoke(at, c))
	case wire.Evict:
		f.respond(id, c, f.evict(at, c))
	case wire.RequestYield:
		f.respond(id, c, f.requestYield(c))
	case wire.Publish:
		f.respond(id, c, f.publish(id, c))
	case wire.HandOver:
		f.respond(id, c, f.handOver(id, at, c))
	case wire.ClaimTick:
		f.respond(id, c, f.claimTick(id, at, c))
	case wire.ForgetJob:
		f.respond(id, c, f.forgetJob(c))
	case wire.ReserveTokens:
		f.token += fencing.Token(min(c.Extras.Total, wire.MaxReserve))
		f.emit(Effect{Kind: CallCompleted, Session: id, RequestSeq: c.Extras.CallID, N: uint64(f.token)}) // N is the last reserved token
	case wire.AdvanceTokens:
		f.token = max(f.token, c.Extras.Token)
		f.respond(id, c, NoCause)
	case wire.BindClient:
		f.bindClient(id, c.Extras.Target)
	case wire.OpenServiceSession, wire.OpenNumberedServiceSession: // Numbered: the caller will choose its request numbers
		f.respond(id, c, f.openServiceSession(at, c))
	case wire.ForServiceSession:
		seq, cause := f.dispatchServiceCommand(id.Replica, at, c)
		f.emit(Effect{Kind: CallCompleted, Session: id, RequestSeq: c.Extras.CallID, N: seq, Cause: cause})
	}
}

func (f *FSM) openSession(id sessions.ID, at int64, c *wire.Command) {
	f.registry.Open(sessions.Session{ID: id, TTL: ttlOf(c), Owner: strings.Clone(c.Owner), OpenedAt: at})
	f.table.addSession(id)
	f.emit(Effect{Kind: Opened, Session: id})
}

func ttlOf(c *wire.Command) time.Duration {
	return time.Duration(min(c.TTL, uint64(wire.MaxTTL/time.Millisecond))) * time.Millisecond
}

func (f *FSM) acquire(id sessions.ID, at int64, c *wire.Command) {
	e := Effect{Kind: Refused, Session: id, RequestSeq: c.RequestSeq, Name: c.Name}
	switch {
	case f.table.sessionIndex(id) == 0:
		e.Cause = causeNoSession
	case !f.registry.Number(id, c.RequestSeq): // records the request number; false if it was already used
		e.Cause = causeRequestSeqReused // only a faulty process does this; two claims with one number would be indistinguishable
	case queue.Mode(c.Mode) != queue.Exclusive: // other modes use AcquireWithOptions
		e.Cause = CauseModeConflict
	default:
		f.grantOrEnqueue(&e, at, c)
	}
	f.emit(e)
}

// grantOrEnqueue handles a plain request: exclusive, on one name and without options. It grants, queues or rejects the
// request, and records the outcome in e.
func (f *FSM) grantOrEnqueue(e *Effect, at int64, c *wire.Command) {
	pos := f.table.seek(c.NameHash, c.Name)
	switch {
	case pos.isFree() && f.table.pageLacksRoom(pos.page, 1 /* new lock */):
		e.Cause = CauseQueueFull // the table has no room for the name
	case pos.isFree():
		f.token++
		f.table.addRecord(pos, record{seq: c.RequestSeq, token: f.token, at: millisOf(at), session: f.table.sessionIndex(e.Session)})
		e.Kind, e.Token, e.Mode, e.Plain = Granted, f.token, queue.Exclusive, true
	case pos.isSemaphore():
		e.Cause = CauseModeConflict
	case !c.Wait && !pos.mayBeCachedIdle(): // the lock is certainly in use, not just cached by a process after a release
		e.Cause = CauseHeld
	case c.Wait && pos.waiting() >= min(c.MaxWaiters, wire.MaxWaiters):
		e.Cause = CauseQueueFull
	default:
		q := f.table.expandToQueue(pos)
		if !q.InUse() {
			q.SetLimit(0) // no permits: the lock is not a semaphore
		}
		claim := &queue.Claim{Session: e.Session, Seq: c.RequestSeq, Mode: queue.Mode(c.Mode), At: at}
		if !c.Wait {
			claim.State = queue.Tries // non-blocking: queued only while the cached lock is recalled from its process
		}
		f.table.enqueue(q, claim)
		f.recallCachedLock(q)
		f.isContended = true
		e.Kind, e.Name = Queued, q.Name
	}
}

// advanceQueue grants the lock to the next waiters, in the same entry that freed it. A multi-name request gets all its
// locks at once, when it is next in every queue. Non-blocking requests are rejected once the lock is known to be in
// use.
func (f *FSM) advanceQueue(q *queue.Queue, at int64) {
	others := f.grantNext(q, at)
	queuesOfRejected, anyRejected := f.rejectNonBlocking(q)
	if anyRejected {
		others = append(others, f.grantNext(q, at)...) // waiters behind the rejected requests
	}
	f.table.compactQueue(q)
	f.advanceQueues(append(others, queuesOfRejected...), at)
}

func (f *FSM) advanceQueues(queues []*queue.Queue, at int64) {
	for _, q := range queues {
		if f.table.has(q) { // a queue may be listed twice and already be removed
			f.advanceQueue(q, at)
		}
	}
}

// grantNext grants as many waiters of q as possible. It returns the other queues that multi-name grants changed.
func (f *FSM) grantNext(q *queue.Queue, at int64) (others []*queue.Queue) {
	for c := q.Next(); c != nil; c = q.Next() {
		for _, p := range c.Parts() {
			f.grant(p, at)
			if p.Queue() != q {
				others = append(others, p.Queue())
			}
		}
		if c.Terms != nil && c.Terms.MinHold > 0 {
			f.startTimer(TimerID{c.Session, c.Seq, MinHold}, timer{claim: c, d: c.Terms.MinHold})
		}
	}
	return others
}

func (f *FSM) grant(c *queue.Claim, at int64) {
	q := c.Queue()
	f.table.saveQueueBeforeChange(q)
	token := q.Generation(c.Mode) // the token of the shared holders that c joins, or zero
	if token.IsZero() {
		f.token++
		token = f.token
	}
	c.At = at
	if wire.IsServiceSession(c.Session) {
		f.onServiceGrant(c)
	}
	f.table.endWait(c)
	q.Hold(c, token)
	if x := f.table.existingSearchIndex(q); x != nil {
		x.addHolder(c)
	}
	if q.Waiting() > 0 {
		c.State &^= queue.Lingers // others are waiting, so the holder must not cache the lock after a release
	}
	if f.inFastTier && f.token-f.tokenBeforeEntry > 2*wire.TokensPerCachedLock {
		// Do not cache the lock, because this entry has used up its token budget. Each cached lock gets a range of
		// TokensPerCachedLock tokens. If the lock is lost, which can happen within this same entry, the counter skips
		// that whole range. The slot's owner reserves only enough tokens for a few ranges per entry.
		c.State &^= queue.Lingers
	}
	e := Effect{Kind: Granted, Session: c.Session, RequestSeq: c.Seq, Name: q.Name, Token: c.Token, Mode: c.Mode, Plain: c.Plain()}
	if c.Is(queue.Lingers) {
		e.N = wire.TokensPerCachedLock // the size of the token range
	}
	f.emit(e)
}

// releaseOrCancel ends one request, whether it holds or waits. The session and the request number identify the request.
// The name hash only locates it, so the command can never end a different request. A cancel releases a request that was
// granted in the meantime. Batches are applied in order, so an acquire never follows its own cancel.
func (f *FSM) releaseOrCancel(id sessions.ID, at int64, c *wire.Command) {
	e := Effect{Kind: NotFound, Session: id, RequestSeq: c.RequestSeq}
	switch claim, r := f.findClaim(id, c); {
	case r != 0:
		if wire.IsServiceSession(id) {
			f.stopClaimTimeout(id, c.RequestSeq)
		}
		e.Kind, e.Name, e.Token = Released, f.copyName(f.table.nameAt(r)), f.table.recordAt(r).token
		f.table.removeRecord(r, c.NameHash)
		f.emit(e)
	case claim == nil:
		f.emit(e)
	case c.Op == wire.Release:
		f.release(claim, at)
	default:
		if claim.Is(queue.Lingers) { // the caller never saw the grant, so its process has granted no tokens locally
			f.table.saveQueueBeforeChange(claim.Queue())
			claim.State &^= queue.Lingers
		}
		f.removeRequest(claim, Released, NoCause, noAuditNote, at)
	}
}

// release ends a request that its session has released: immediately, or when its minimum hold time has elapsed.
func (f *FSM) release(c *queue.Claim, at int64) {
	if f.withinMinHold(c) {
		f.retainForMinHold(c)
		f.table.removeFromSession(c) // the hold may outlive its session
		return
	}
	f.removeRequest(c, Released, NoCause, noAuditNote, at)
}

// removeRequest removes a request from all its queues and grants each lock to the next waiters. For each name it emits
// an effect: of holdKind if the request was granted, and Dequeued otherwise.
func (f *FSM) removeRequest(c *queue.Claim, holdKind Kind, cause Cause, note string, at int64) {
	f.stopClaimTimers(c)
	queues := make([]*queue.Queue, 0, 1)
	for _, p := range c.Parts() {
		q := p.Queue()
		e := Effect{Kind: Dequeued, Session: p.Session, RequestSeq: p.Seq, Name: q.Name, Cause: cause, Note: note}
		if p.Holds() {
			e.Kind, e.Token = holdKind, p.Token
			f.skipCachedTokens(p, cause)
		}
		f.table.leave(p)
		f.emit(e)
		f.isContended = f.isContended || q.Waiting() > 0
		queues = append(queues, q)
	}
	f.table.removeFromSession(c)
	for _, q := range queues {
		f.advanceQueue(q, at)
	}
}

// endSessions frees the holds of the given sessions, removes their waits and grants the locks to the next waiters. The
// sessions must already be out of the registry. All their claims are removed before any lock is granted, so that none
// of them receives a grant.
func (f *FSM) endSessions(ended []*sessions.Session, cause Cause, note string, at int64) {
	var queues []*queue.Queue
	for _, s := range ended {
		f.deleteServiceState(s.ID)
		if f.hasWatchers {
			f.emitSessionLosses(s.ID, cause, note)
		}
		queues = append(queues, f.table.removeSession(s.ID, func(c *queue.Claim) (stays bool) {
			if cause == CauseClosed && f.withinMinHold(c) {
				f.retainForMinHold(c)
				return true
			}
			f.stopClaimTimers(c)
			f.skipCachedTokens(c, cause)
			if cause != CauseClosed {
				f.startLockDelay(c)
			}
			return false
		})...)
		f.emit(Effect{Kind: Ended, Session: s.ID, Cause: cause, Note: note})
	}
	f.advanceQueues(queues, at)
}

// emitSessionLosses emits an effect for each hold and wait of a session that is about to end.
func (f *FSM) emitSessionLosses(id sessions.ID, cause Cause, note string) {
	f.table.eachHoldAndWait(id, func(c *queue.Claim, name string) {
		e := Effect{Kind: Dequeued, Session: id, RequestSeq: c.Seq, Name: f.copyName(name), Cause: cause, Note: note}
		switch {
		case !c.Holds():
		case cause != CauseClosed:
			e.Kind, e.Token = Lost, c.Token
		case f.withinMinHold(c):
			return // endSessions keeps the hold until its MinHold elapses, and emits RetainedForMinHold for it
		default:
			e.Kind, e.Token = Released, c.Token
		}
		f.emit(e)
	})
}

// InitSlot prepares the FSM for a new owner of a fast-tier slot. A slot is a partition of the lock names that one
// replica, its owner, serves from memory without the Raft log. Later tokens are larger than token, which was reserved
// in a Raft group.
//
// Client numbers are derived from token, so that they differ from those under every earlier owner, whose clients'
// entries may still arrive. The high bits give each slot its own range of client numbers, since different groups may
// issue the same tokens.
func (f *FSM) InitSlot(slot int, token fencing.Token) {
	f.inFastTier = true
	f.token = max(f.token, token)
	f.clientAllocator.Last = max(f.clientAllocator.Last, uint64(slot+1)<<49+uint64(token)%(1<<48))
}

// BeginSnapshot captures the current state, at a cost that is independent of the number of locks. The caller must close
// the capture.
func (f *FSM) BeginSnapshot() (head []byte, c *Capture) {
	return f.encodeSnapshotHead(), f.table.capture()
}

// encodeSnapshotHead encodes the part of a snapshot that precedes the queues.
func (f *FSM) encodeSnapshotHead() []byte {
	return wire.AppendHead(nil, wire.SnapshotHead{Level: f.level, Token: f.token, Registry: f.registry, Queues: f.table.numLocks,
		Jobs: f.jobList(), Origin: f.restoredBackup, DiskBindings: f.diskBindingList(), Clients: f.clientAllocator,
		Identity: f.clusterID, ServiceSessions: f.serviceSessionList(), ClientBindings: f.View().ClientBindings()})
}

// HaltLevelAndMaxLevel returns the unsupported feature level that halted the state machine, or 0 if it is running, and
// the highest supported level.
func (f *FSM) HaltLevelAndMaxLevel() (haltLevel, maxLevel byte) { return f.haltLevel, f.maxLevel }

// SetWatched enables or disables the effects that only watchers need.
func (f *FSM) SetWatched(watched bool) { f.hasWatchers = watched }

// IsWatched returns the value last passed to SetWatched.
func (f *FSM) IsWatched() bool { return f.hasWatchers }
