package lockfsmtest

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Checker verifies the safety properties of the state machine without reimplementing it. It observes commands and
// their effects, and checks that concurrent holders are compatible, waiters are served in order, fencing tokens
// increase, a delayed lock is not granted, and a multi-name request is granted atomically.
type Checker struct {
	t          testing.TB
	requests   map[ClaimKey][]wire.Command // requests in the current entry that have no outcome yet
	recipients map[ClaimKey]sessions.ID    // recipient of each hold that the current entry hands over
	seen       map[ClaimKey]*seenClaim
	queues     map[string]*seenQueue
	newDelays  []uint64          // lock delays that have started but are not matched to a name yet
	delayNames map[uint64]string // lock name by delay ID
	jobs       map[string]*seenJob

	entries int
}

// A ClaimKey identifies a claim (lock request).
type ClaimKey struct {
	Session sessions.ID
	Hold    uint64
}

type seenClaim struct {
	ClaimKey
	names   []string
	mode    queue.Mode
	permits uint64
	of      uint64
	delay   bool
	kept    bool   // released but retained by MinHold, so independent of its session
	tokens  uint64 // size of its token block if it lingers (is cached by its process)
	granted int    // number of the entry that granted it
	held    map[string]fencing.Token
	slots   map[string][]uint32
	value   string
}

// A seenJob records which call won each tick of a job since the job was last forgotten.
type seenJob struct {
	last    int64
	winners map[int64]seenCall
}

type seenCall struct{ replica, epoch, call uint64 }

type seenQueue struct {
	waiting []*seenClaim
	holding []*seenClaim
	last    fencing.Token            // last token granted
	slots   map[uint32]fencing.Token // last token granted for each permit
	limit   uint64
	delays  int
}

func NewChecker(t testing.TB) *Checker {
	return &Checker{t: t, seen: map[ClaimKey]*seenClaim{}, queues: map[string]*seenQueue{}, delayNames: map[uint64]string{}, jobs: map[string]*seenJob{}}
}

func (ck *Checker) queue(name string) *seenQueue {
	if ck.queues[name] == nil {
		ck.queues[name] = &seenQueue{slots: map[uint32]fencing.Token{}}
	}
	return ck.queues[name]
}

// Entry checks one entry, given its effects and the state after it. effects must not include those that only watchers
// get.
func (ck *Checker) Entry(e *wire.Entry, effects []lockfsm.Effect, f *lockfsm.FSM) {
	ck.requests = map[ClaimKey][]wire.Command{}
	ck.entries++
	for _, c := range e.Commands {
		if c.Op == wire.Acquire || c.Op == wire.AcquireWithOptions || c.Op == wire.AcquireCached {
			k := ClaimKey{sessions.ID{Replica: e.Replica, Epoch: e.Epoch, Seq: c.Session}, c.RequestSeq}
			ck.requests[k] = append(ck.requests[k], c)
		}
	}
	ck.beforeEffects(e, effects)
	for i := range effects {
		ck.checkEffect(&effects[i])
	}
	ck.afterEffects(e, effects)
	require.Empty(ck.t, ck.newDelays, "a lock delay that keeps no name")
	for k, x := range ck.seen {
		require.True(ck.t, len(x.held) == 0 || len(x.held) == len(x.names), "%v has a part of %v: %v", k, x.names, x.held)
		if x.mode == queue.Counted && len(x.held) > 0 {
			ck.checkPermits(x, f.View().Queue(x.names[0]))
		}
		if !x.kept {
			require.Equal(ck.t, x.value, f.View().Claim(k.Session, x.names[0], k.Hold).Value, "%v: what was published last", k)
		}
	}
}

// eachResponse calls f with each call in an entry and its CallCompleted effect. If any call has a response, all must
// have one, in call order.
func (ck *Checker) eachResponse(e *wire.Entry, effects []lockfsm.Effect, f func(*wire.Command, lockfsm.Effect)) {
	var responses []lockfsm.Effect
	for _, x := range effects {
		if x.Kind == lockfsm.CallCompleted {
			responses = append(responses, x)
		}
	}
	if len(responses) == 0 {
		return
	}
	for i := range e.Commands {
		switch c := &e.Commands[i]; c.Op {
		case wire.Downgrade, wire.Resize, wire.Revoke, wire.Evict, wire.RequestYield, wire.Publish, wire.HandOver, wire.ClaimTick, wire.ForgetJob,
			wire.OpenServiceSession, wire.OpenNumberedServiceSession, wire.ForServiceSession, wire.ReserveTokens, wire.AdvanceTokens:
			require.NotEmpty(ck.t, responses, "%v has no answer", c.Op)
			require.Equal(ck.t, c.Extras.CallID, responses[0].RequestSeq)
			f(c, responses[0])
			responses = responses[1:]
		}
	}
	require.Empty(ck.t, responses, "answers that nobody asked for")
}

// beforeEffects records the recipients of the entry's handovers. A hold ends only once, so a handover that found the
// hold is what ended it.
func (ck *Checker) beforeEffects(e *wire.Entry, effects []lockfsm.Effect) {
	ck.recipients = map[ClaimKey]sessions.ID{}
	ck.eachResponse(e, effects, func(c *wire.Command, a lockfsm.Effect) {
		if c.Op == wire.HandOver && a.Cause == 0 {
			ck.recipients[ClaimKey{sessions.ID{Replica: e.Replica, Epoch: e.Epoch, Seq: c.Session}, c.RequestSeq}] = c.Extras.Target
		}
		if k := (ClaimKey{c.Extras.Target, a.N}); c.Op == wire.ForServiceSession && a.N != 0 && ck.seen[k] == nil && ck.requests[k] == nil {
			take := *c // the state machine assigned the claim number
			take.Extras = &wire.Extras{Names: []string{c.Name}, Permits: c.Extras.Permits, Total: c.Extras.Total, Delay: c.Extras.Delay, Value: c.Extras.Value}
			ck.requests[k] = []wire.Command{take}
		}
	})
}

// afterEffects checks the responses to calls: a hold that was handed over has ended, and exactly one call won each
// claimed tick.
func (ck *Checker) afterEffects(e *wire.Entry, effects []lockfsm.Effect) {
	ck.eachResponse(e, effects, func(c *wire.Command, a lockfsm.Effect) {
		cause := a.Cause
		k := ClaimKey{sessions.ID{Replica: e.Replica, Epoch: e.Epoch, Seq: c.Session}, c.RequestSeq}
		switch x := ck.seen[k]; c.Op {
		case wire.HandOver:
			require.True(ck.t, cause == lockfsm.CauseNotFound || x == nil || x.kept, "%v was given up, answer %q, and is still there", k, cause)
		case wire.Publish:
			if cause == 0 && x != nil {
				x.value = c.Extras.Value
			}
		case wire.ClaimTick:
			ck.checkTick(c, seenCall{e.Replica, e.Epoch, c.Extras.CallID}, cause)
		case wire.ForgetJob:
			require.Equal(ck.t, ck.jobs[c.Name] == nil, cause == lockfsm.CauseNotFound, "job %q", c.Name)
			delete(ck.jobs, c.Name)
		}
	})
	require.Empty(ck.t, ck.recipients, "handed over, and it has not ended")
}

func (ck *Checker) checkTick(c *wire.Command, call seenCall, cause lockfsm.Cause) {
	j, tick := ck.jobs[c.Name], c.Extras.Tick
	if j == nil {
		require.Zero(ck.t, cause, "the first tick of job %q, refused", c.Name)
		ck.jobs[c.Name] = &seenJob{tick, map[int64]seenCall{tick: call}}
		return
	}
	first, claimed := j.winners[tick]
	switch {
	case cause == lockfsm.CauseTickTaken:
		require.LessOrEqual(ck.t, tick, j.last, "job %q: neither tick %d was claimed nor a later one", c.Name, tick)
		require.False(ck.t, tick == j.last && first == call, "job %q, tick %d: the same call, another answer", c.Name, tick)
	case claimed:
		require.Equal(ck.t, first, call, "job %q: tick %d was given to two calls", c.Name, tick)
	default:
		require.Greater(ck.t, tick, j.last, "job %q: its ticks grow", c.Name)
		j.last, j.winners[tick] = tick, call
	}
}

func (ck *Checker) checkEffect(e *lockfsm.Effect) {
	k := ClaimKey{e.Session, e.RequestSeq}
	switch e.Kind {
	case lockfsm.Queued:
		q, x := ck.queue(e.Name), ck.claim(k)
		if len(q.waiting)+len(q.holding) == 0 {
			q.limit = x.of
		}
		q.waiting = append(q.waiting, x)
	case lockfsm.Granted:
		ck.checkGrant(e, ck.claim(k))
	case lockfsm.Refused:
		if x := ck.seen[k]; x != nil && len(ck.requests[k]) == 0 { // a waiter that wants more permits than the lock now has
			ck.leave(x)
		} else if len(ck.requests[k]) > 0 || !wire.IsServiceSession(e.Session) { // a rejected lock-service request has no number
			ck.requests[k] = ck.requests[k][1:]
		}
	case lockfsm.Released, lockfsm.Dequeued:
		if x := ck.seen[k]; x != nil && x.held[e.Name] != 0 {
			ck.recordUsedToken(x, e)
		}
		ck.applyHandOver(k, e.Name)
		ck.removeClaim(k, e.Name, 0)
	case lockfsm.Lost:
		ck.removeClaim(k, e.Name, e.Cause)
	case lockfsm.Ended:
		ck.onSessionEnded(e)
	case lockfsm.RetainedForMinHold:
		ck.applyHandOver(k, e.Name)
		require.NotEmpty(ck.t, ck.seen[k].held[e.Name])
		ck.seen[k].kept = true
	case lockfsm.TokenChanged:
		x := ck.seen[k]
		require.NotZero(ck.t, x.tokens, "%v lingers no more, and did not", k)
		ck.recordUsedToken(x, e)
		x.tokens = 0
	case lockfsm.Downgraded:
		x := ck.seen[k]
		require.Equal(ck.t, queue.Exclusive, x.mode)
		require.Equal(ck.t, e.Token, x.held[e.Name], "its token stays")
		x.mode = queue.Shared
	case lockfsm.Resized:
		ck.queue(e.Name).limit = e.N
	case lockfsm.TimerStarted:
		if e.Timer == lockfsm.LockDelay {
			ck.newDelays = append(ck.newDelays, e.RequestSeq)
		}
	case lockfsm.TimerStopped:
		if name, delayed := ck.delayNames[e.RequestSeq]; e.Timer == lockfsm.LockDelay && delayed {
			delete(ck.delayNames, e.RequestSeq)
			ck.queue(name).delays--
		}
	}
}

// claim returns the claim that an effect refers to, creating it from its request on first use.
func (ck *Checker) claim(k ClaimKey) *seenClaim {
	if x := ck.seen[k]; x != nil {
		return x
	}
	require.NotEmpty(ck.t, ck.requests[k], "%v was not asked for", k)
	c := ck.requests[k][0]
	ck.requests[k] = ck.requests[k][1:]
	x := &seenClaim{ClaimKey: k, names: []string{c.Name}, mode: queue.Mode(c.Mode), held: map[string]fencing.Token{}, slots: map[string][]uint32{}}
	if c.Op != wire.Acquire {
		x.names, x.permits, x.of, x.delay = slices.Clone(c.Extras.Names), c.Extras.Permits, c.Extras.Total, c.Extras.Delay > 0
		x.value = c.Extras.Value
	}
	ck.seen[k] = x
	return x
}

func (ck *Checker) checkGrant(e *lockfsm.Effect, x *seenClaim) {
	q := ck.queue(e.Name)
	require.Zero(ck.t, q.delays, "%q is delayed and was granted to %v", e.Name, x.ClaimKey)
	if len(q.waiting)+len(q.holding) == 0 {
		q.limit = x.of // the first request sets the limit
	}
	if len(q.waiting) > 0 {
		require.Same(ck.t, q.waiting[0], x, "%q: %v has overtaken %v", e.Name, x.ClaimKey, q.waiting[0].ClaimKey)
		q.waiting = q.waiting[1:]
	}
	sum := x.permits
	for _, y := range q.holding {
		require.True(ck.t, x.mode == y.mode && x.mode != queue.Exclusive, "%q: %v is granted to %v beside %v to %v", e.Name, x.mode, x.ClaimKey, y.mode, y.ClaimKey)
		sum += y.permits
		if x.mode == queue.Shared {
			require.Equal(ck.t, y.held[e.Name], e.Token, "readers that overlap are one generation")
		}
	}
	require.LessOrEqual(ck.t, sum, q.limit, "%q: permits", e.Name)
	if x.mode != queue.Shared || len(q.holding) == 0 {
		require.Greater(ck.t, e.Token, q.last, "%q: tokens grow", e.Name)
	}
	q.last = e.Token
	if x.tokens = e.N; x.tokens > 0 {
		require.Empty(ck.t, q.waiting, "%q: others wait for it, and it lingers", e.Name)
		require.Equal(ck.t, queue.Exclusive, x.mode)
	}
	q.holding = append(q.holding, x)
	x.held[e.Name], x.granted = e.Token, ck.entries
}

// recordUsedToken checks and records the token with which a hold ended or stopped lingering.
func (ck *Checker) recordUsedToken(x *seenClaim, e *lockfsm.Effect) {
	first := x.held[e.Name]
	require.GreaterOrEqual(ck.t, e.Token, first)
	require.Less(ck.t, uint64(e.Token), uint64(first)+max(x.tokens, 1), "%q: a token that was not %v's", e.Name, x.ClaimKey)
	ck.queue(e.Name).last, x.held[e.Name] = e.Token, e.Token
}

// applyHandOver moves the recipient of a handover to the head of the queue. Multi-name waiters are not eligible.
func (ck *Checker) applyHandOver(k ClaimKey, name string) {
	to, handed := ck.recipients[k]
	if !handed {
		return
	}
	delete(ck.recipients, k)
	x, q := ck.seen[k], ck.queue(name)
	require.True(ck.t, x.mode == queue.Exclusive && len(x.names) == 1, "%v of %v was handed over", x.mode, x.names)
	at := slices.IndexFunc(q.waiting, func(y *seenClaim) bool { return y.Session == to && len(y.names) == 1 })
	require.GreaterOrEqual(ck.t, at, 0, "%q was handed over to %v, which does not wait", name, to)
	recipient := q.waiting[at]
	q.waiting = slices.Insert(slices.Delete(q.waiting, at, at+1), 0, recipient)
}

// removeClaim removes a claim from one queue.
func (ck *Checker) removeClaim(k ClaimKey, name string, cause lockfsm.Cause) {
	lost := cause != 0 && cause != lockfsm.CauseClosed
	x := ck.seen[k]
	require.NotNil(ck.t, x, "%v has gone and was not there", k)
	require.Contains(ck.t, x.names, name)
	if _, held := x.held[name]; lost && held && x.delay {
		ck.matchDelay(name)
	}
	// The process may have used the whole token block, unless it gave up the lock or its local lease expired before it
	// learned of the grant.
	unheard := x.granted == ck.entries && (cause == lockfsm.CauseExpired || cause == lockfsm.CauseNoWaiter)
	if lost && x.tokens > 0 && !unheard {
		ck.queue(name).last += fencing.Token(x.tokens) - 1
	}
	is := func(y *seenClaim) bool { return y == x }
	q := ck.queue(name)
	q.waiting, q.holding = slices.DeleteFunc(q.waiting, is), slices.DeleteFunc(q.holding, is)
	delete(x.held, name)
	x.names = slices.DeleteFunc(x.names, func(s string) bool { return s == name })
	if len(x.names) == 0 {
		delete(ck.seen, k)
	}
}

func (ck *Checker) leave(x *seenClaim) {
	for _, name := range slices.Clone(x.names) {
		ck.removeClaim(x.ClaimKey, name, 0)
	}
}

// matchDelay assigns the oldest unmatched lock delay to name.
func (ck *Checker) matchDelay(name string) {
	require.NotEmpty(ck.t, ck.newDelays, "%q was lost and there is no lock delay", name)
	ck.delayNames[ck.newDelays[0]] = name
	ck.newDelays = ck.newDelays[1:]
	ck.queue(name).delays++
}

// onSessionEnded removes all claims of a session, except the holds that MinHold retains.
func (ck *Checker) onSessionEnded(e *lockfsm.Effect) {
	var own []*seenClaim
	for k, x := range ck.seen {
		if k.Session == e.Session && !x.kept {
			own = append(own, x)
		}
	}
	slices.SortFunc(own, func(a, b *seenClaim) int { return int(a.Hold) - int(b.Hold) })
	for _, x := range own {
		for _, name := range slices.Clone(x.names) {
			ck.removeClaim(x.ClaimKey, name, e.Cause)
		}
	}
}

// checkPermits checks that no other holder has the permits of claim x, and that the token of each permit has increased.
func (ck *Checker) checkPermits(x *seenClaim, q *queue.Queue) {
	name := x.names[0]
	if x.slots[name] != nil {
		return
	}
	for c := range q.Holders() {
		if c.Session != x.Session || c.Seq != x.Hold {
			continue
		}
		require.Len(ck.t, c.Slots, int(x.permits))
		x.slots[name] = slices.Clone(c.Slots)
		for _, k := range c.Slots {
			for _, y := range ck.queue(name).holding {
				require.False(ck.t, y != x && slices.Contains(y.slots[name], k), "%q: slot %d of %v and %v", name, k, x.ClaimKey, y.ClaimKey)
			}
			require.Greater(ck.t, c.Token, ck.queue(name).slots[k], "%q: the token of slot %d", name, k)
			ck.queue(name).slots[k] = c.Token
		}
	}
	require.NotNil(ck.t, x.slots[name], "%v holds and is not there", x.ClaimKey)
}
