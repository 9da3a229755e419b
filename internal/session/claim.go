package session

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// A claim is one acquisition of this process, from the request until nothing of it is left
// in the cluster. This file has its states, and every change of them.
type claim struct {
	session *groupSession
	name    string // of several, the first
	seq     uint64 // which acquisition of its process
	now     atomic.Uint32

	// Guarded by Env.Mu, until the call that acquires has had its answer.
	wait   bool
	waited bool   // it has waited in the queue
	rule   uint16 // by which its quotas are found; 0 for none
	limit  uint32
	given  bool          // it was given back
	batch  uint64        // the batch that carries it; 0 until it is sent
	told   chan struct{} // gets a token for the one call that waits: while it is asked for, of the answer; then, of the release
	token  fencing.Token // if granted; of several names, the largest
	at     time.Duration // when it was asked for, and then when it was granted, as stats count it

	asides *asides                  // nil while nobody asked for any; guarded by Env.Mu
	more   atomic.Pointer[holdMore] // nil for a plain lock, about which nothing was asked
}

// A claimState says how far a claim is. The methods of claim below are the only ones that
// change it:
//
//	new       ask ► asked
//	asked     send ► sent         abandon, end ► gone (it was never sent)
//	sent      stand ► queued      grant ► granted   refuse ► gone   abandon, end ► abandoned   ask ► asked
//	queued    grant ► granted     refuse ► gone     abandon, end ► abandoned   ask ► asked
//	granted   release, handOver ► releasing         lose, end ► lost
//	lost      release ► releasing (after MaxHold: the cluster holds it for a little longer)
//	          gone ► gone
//	releasing gone ► gone
//	abandoned gone ► gone
//
// A lock that lingers is lent instead of granted. A lent claim is granted to all who ask, and is
// handed back to this process instead of released. See linger.go.
//
//	lent      handBack ► returned   aside ► watched     firm ► granted
//	watched   release ► returned    firm ► granted
//
// Whatever has no arrow from a state does nothing there; but gone leads out of every state,
// through end. The call that acquires has one answer: when the claim is granted, refused, or
// ended. An abandoned claim may still be granted in the cluster, for nobody: the cancel, or the
// close of its session, takes that back.
//
// The methods whose names end in Locked need Env.Mu.
type claimState uint32

const (
	claimNew       claimState = iota
	claimAsked                // waits to be sent
	claimSent                 // its batch is under way, or it has no answer yet
	claimQueued               // waits in the queue
	claimGranted              // held
	claimLost                 // held no more, without its holder's doing
	claimReleasing            // held no more, and the cluster is told so
	claimAbandoned            // nobody waits for the answer; something may be left in the cluster
	claimGone                 // nothing of it is left in the cluster
	claimReturned             // held no more, and this process keeps the lock
	claimLent                 // granted, and this process keeps the lock after the release
	claimWatched              // as lent, and there is something to do at the release
)

func (c *claim) state() claimState {
	if s := claimState(c.now.Load()); s < claimLent {
		return s
	}
	return claimGranted
}

func (c *claim) to(s claimState) { c.now.Store(uint32(s)) }

// unanswered reports whether it was sent and its caller waits.
func (c *claim) unanswered() bool {
	s := c.state()
	return s == claimSent || s == claimQueued
}

// granted reports whether it was granted, and something of it may be left.
func (c *claim) granted() bool {
	s := c.state()
	return s == claimGranted || s == claimLost || s == claimReleasing || s == claimReturned
}

// inQueue reports whether it counts as one that waits in the queue.
func (c *claim) inQueue() bool {
	s := c.state()
	return s == claimQueued || s == claimAbandoned && c.waited
}

// answer returns whether a call that was told its answer waited in the queue, and what it was
// refused with, if it was. None of it changes any more before the call returns.
func (c *claim) answer() (queued bool, refusal error) {
	if c.token.IsZero() {
		refusal = c.over()
	}
	if r, ok := refusal.(*machine.Rejection); ok {
		refusal = r.HeldError() // here, since the apply loop must not list the holders
	}
	return c.waited, refusal
}

// askLocked gives it a number and queues it to be sent. One of which nothing is left, although
// nobody has answered it, is asked for again in this way.
func (c *claim) askLocked() {
	c.addLocked()
	c.session.g.proposer.wake()
}

// addLocked is like askLocked, but leaves it to the caller to dispatch.
func (c *claim) addLocked() {
	g := c.session.g
	switch c.state() {
	case claimNew:
	case claimSent, claimQueued:
		c.session.claims.remove(c.seq)
		g.holder.stats.leavesQueue(c)
	default:
		return
	}
	g.holder.lastHold++
	c.seq, c.batch, c.waited = g.holder.lastHold, 0, false
	c.to(claimAsked)
	c.session.claims.add(c)
	g.proposer.acquires = append(g.proposer.acquires, c)
}

// sendLocked notes in which batch it is sent, or returns false if it was withdrawn.
func (c *claim) sendLocked(batch uint64) bool {
	if c.state() != claimAsked {
		return false
	}
	c.batch = batch
	c.to(claimSent)
	return true
}

// standLocked notes that it waits in the queue.
func (c *claim) standLocked() {
	if !c.unanswered() {
		return
	}
	c.session.holder.stats.queued(c)
	c.waited = true
	c.to(claimQueued)
}

// grantLocked hands the lock to the call that waits for it; of several names, the last one
// does. The state machine's lock is held, too.
func (c *claim) grantLocked(name string, token fencing.Token, lingers bool, src effectSource) {
	early := lingers && !c.session.holder.pacer.admitLinger(token)
	if !c.unanswered() {
		return
	}
	if m := c.more.Load(); m == nil {
		c.token = token
	} else if !c.obtainLocked(m, name, token, src) {
		return
	}
	hr := c.session.holder
	hr.policy.grantedLocked(c.session.Session)
	hr.stats.leavesQueue(c)
	hr.stats.granted(c)
	if hr.quotas != nil && c.wait {
		hr.quotas.Granted(c.ticket())
	}
	c.to(claimGranted)
	if lingers {
		c.keepLocked()
	}
	if early {
		c.settleLocked()
	}
	c.signalLocked()
}

// refuseLocked tells the call why it cannot have the lock. Nothing is left of the claim.
func (c *claim) refuseLocked(err error) {
	if c.unanswered() {
		c.endedBy(err)
		c.signalLocked()
		c.forgetLocked()
	}
}

// abandon gives it up because its caller's ctx ended, unless it was answered at the very
// moment: then it returns false, and there is an answer to be taken.
func (c *claim) abandon() bool {
	hr := c.session.holder
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	switch c.state() {
	case claimAsked:
		c.told = nil
		c.withdrawLocked()
	case claimSent, claimQueued:
		c.told = nil
		c.to(claimAbandoned)
		c.sayLocked(wire.Cancel)
	default:
		return false
	}
	hr.stats.refused(locktype.RefusalGaveUp)
	return true
}

// withdrawLocked forgets a claim that was never sent: there is nothing to take back.
func (c *claim) withdrawLocked() {
	c.forgetLocked()
	c.session.g.proposer.withdrawAcquire()
}

// endLocked ends it for this process, because its session is over or the cluster ended it.
func (c *claim) endLocked(cause error) {
	switch s := c.state(); s {
	case claimGranted:
		c.loseLocked(cause)
	case claimAsked, claimSent, claimQueued:
		c.session.holder.stats.refused(locktype.RefusalSession)
		c.endedBy(cause)
		c.signalLocked()
		if s == claimAsked {
			c.withdrawLocked()
		} else {
			c.to(claimAbandoned)
		}
	}
}

// loseLocked ends a hold without its holder's doing.
func (c *claim) loseLocked(cause error) {
	if c.state() != claimGranted {
		return
	}
	hr := c.session.holder
	hr.stats.lost(cause)
	c.overLocked(claimLost, &locktype.LostError{Name: c.name, Token: c.token, Cause: cause, At: hr.Clock.Now()})
	if w := c.wholeLocked(); w != nil {
		w.partLostLocked(c.over())
	}
}

// releaseLocked gives a lock back, if it was not before, or returns how it was lost.
func (c *claim) releaseLocked() (lost error) {
	lost = c.addReleaseLocked()
	c.session.g.proposer.wake()
	return lost
}

// addReleaseLocked is like releaseLocked, but leaves it to the caller to dispatch.
func (c *claim) addReleaseLocked() (lost error) {
	c.session.holder.distrustLocked(c.session.Session)
	if c.overdue() {
		c.loseLocked(errs.ErrMaxHold)
	}
	switch s := claimState(c.now.Load()); { // one look: a lent one may be handed back meanwhile
	case s >= claimLent:
		c.overLocked(claimReturned, errs.ErrNotHeld)
	case s == claimGranted:
		c.overLocked(claimReleasing, errs.ErrNotHeld)
		if c.parts() != nil {
			c.releasePartsLocked()
		} else {
			c.session.g.proposer.addUrgent(c.about(wire.Command{Op: wire.Release}))
		}
	case s == claimLost && c.overdue() && errors.Is(c.over(), errs.ErrMaxHold): // the cluster keeps it for a little longer, for nobody
		c.to(claimReleasing)
		if c.parts() == nil {
			c.sayLocked(wire.Release)
		}
		for _, p := range c.parts() {
			_ = p.releaseLocked()
		}
	}
	if why := c.over(); why != errs.ErrNotHeld {
		return why
	}
	return nil
}

// handOverLocked ends a hold of which a call gives the lock to another session.
func (c *claim) handOverLocked() {
	if c.state() == claimGranted {
		c.overLocked(claimReleasing, errs.ErrNotHeld)
	}
}

// over returns why it was refused, or is held no more. Env.Mu is held, or the call that acquires has its
// answer from it.
func (c *claim) over() error {
	switch {
	case c.asides != nil && c.asides.err != nil:
		return c.asides.err
	case c.given || c.state() == claimReturned:
		return errs.ErrNotHeld
	}
	return nil
}

// endedBy notes why. That of a release takes no memory.
func (c *claim) endedBy(err error) {
	if err == errs.ErrNotHeld {
		c.given = true
		return
	}
	c.aside().err = err
}

// overLocked ends a hold for this process: all who look at it learn why.
func (c *claim) overLocked(s claimState, err error) {
	c.endedBy(err)
	c.to(s)
	if m := c.more.Load(); m != nil && m.timer != nil {
		m.timer.Stop()
	}
	a := c.asides
	if a == nil {
		return
	}
	if a.done != nil {
		close(a.done)
	}
	a.endContextsLocked(err)
}

// goneLocked notes that nothing of it is left in the cluster. Its holder, or the call that
// waits for it, has nearly always learned before why; should it not have, it learns it now.
func (c *claim) goneLocked() {
	c.endLocked(errs.ErrSessionExpired)
	c.forgetLocked()
}

// forgetLocked forgets a claim of which nothing is left in the cluster. It is the one way out.
func (c *claim) forgetLocked() {
	if c.state() == claimGone {
		return
	}
	hr := c.session.holder
	hr.stats.forgotten(c)
	c.releaseQuota()
	c.session.claims.remove(c.seq)
	c.to(claimGone)
	c.wakeLocked()
}

// partLostLocked ends a set of which a part was lost.
func (c *claim) partLostLocked(why error) {
	if c.state() == claimGranted {
		c.overLocked(claimLost, why)
		c.releasePartsLocked()
	}
}

// releasePartsLocked gives back what is left of a set. What belongs to a session that is over
// is given back with it.
func (c *claim) releasePartsLocked() {
	for _, p := range c.parts() {
		switch {
		case p.state() != claimGranted:
		case p.session.state == sessionOver:
			p.overLocked(claimLost, errs.ErrNotHeld)
		case c.state() == claimLost && p.moreLocked().Delay > 0: // a release would skip the lock delay, and a hand-over to nobody does not
			p.overLocked(claimReleasing, errs.ErrNotHeld)
			p.session.g.proposer.say(p.about(wire.Command{Op: wire.HandOver, Extras: new(wire.Extras)}))
		default:
			p.overLocked(claimReleasing, errs.ErrNotHeld)
			p.sayLocked(wire.Release)
		}
	}
}

// partFreedLocked notes that nothing is left of a part of a set, or that no answer comes any
// more.
func (c *claim) partFreedLocked() {
	all := !slices.ContainsFunc(c.parts(), func(p *Hold) bool { return p.state() != claimGone })
	if all {
		c.to(claimGone)
	}
	if all || c.session.holder.ErrLocked() != nil {
		c.wakeLocked()
	}
}

// sayLocked tells the cluster that the claim is over.
func (c *claim) sayLocked(op wire.Op) {
	c.session.g.proposer.say(c.about(wire.Command{Op: op}))
}

// about makes a command one about the claim.
func (c *claim) about(x wire.Command) wire.Command {
	x.Session, x.Hold, x.Lock = c.session.id.Seq, c.seq, lockfsm.Hash(c.name)
	return x
}

// signalLocked wakes the one call that waits.
func (c *claim) signalLocked() {
	c.told <- struct{}{} // there is room for one, and this is the only one
	c.told = nil
}

// wakeLocked ends the waits of Release, and nothing else: a call that acquires was answered
// before.
func (c *claim) wakeLocked() {
	if c.told != nil {
		c.signalLocked()
	}
	if a := c.asides; a != nil && a.freed != nil && !proc.IsClosed(a.freed) {
		close(a.freed)
	}
	if w := c.wholeLocked(); w != nil {
		w.partFreedLocked()
	}
}

// freedLocked returns what has a token, or is closed, when the cluster has freed the lock
// or never will.
func (c *claim) freedLocked() chan struct{} {
	hr := c.session.holder
	switch {
	case c.state() == claimGone || c.state() == claimReturned || hr.ErrLocked() != nil:
		return proc.Closed
	case c.told == nil:
		c.told = hr.newAnswer() // nearly always there is just one who waits
		return c.told
	}
	a := c.aside()
	if a.freed == nil {
		a.freed = make(chan struct{})
	}
	return a.freed
}

// overdue reports whether MaxHold has ended for the holder.
func (c *claim) overdue() bool {
	m := c.more.Load()
	return m != nil && m.until != 0 && c.session.holder.LeaseClock() >= m.until
}

// obtainLocked notes what a grant brought, and reports whether it was all that was asked
// for. The effects of one entry bring all names. Env.Mu and the state machine's lock
// are held.
func (c *claim) obtainLocked(m *holdMore, name string, token fencing.Token, src effectSource) (all bool) {
	hr := c.session.holder
	if name == "" { // a slot's owner leaves it out
		name = c.name
	}
	if i, ok := slices.BinarySearch(m.names, name); ok && m.tokens[i].IsZero() {
		m.tokens[i] = token
		m.missing--
	}
	c.token = max(c.token, token)
	if m.missing > 0 {
		return false
	}
	if m.Mode == queue.Counted {
		m.slots = src.permits(c)
	}
	if m.MaxHold > 0 {
		// The leader counts from when it applied the start, which is later.
		m.until = hr.LeaseClock() + DiscountDrift(m.MaxHold)
		c.session.g.proposer.say(c.about(wire.Command{Op: wire.Start, Extras: &wire.Extras{}}))
		m.timer = hr.Clock.AfterFunc(DiscountDrift(m.MaxHold), func() { c.checkMaxHold(m) })
	}
	return true
}

// checkMaxHold is called when MaxHold may have ended for the holder.
func (c *claim) checkMaxHold(m *holdMore) {
	hr := c.session.holder
	hr.Mu.Lock()
	defer hr.Mu.Unlock()
	switch {
	case c.over() != nil:
	case c.overdue():
		c.loseLocked(errs.ErrMaxHold)
	default:
		m.timer.Reset(max(m.until-hr.LeaseClock(), time.Millisecond))
	}
}

// parts returns the holds of a set, or nil for a hold in one group.
func (c *claim) parts() []*Hold {
	if m := c.more.Load(); m != nil {
		return m.parts
	}
	return nil
}

// wholeLocked returns the set that the hold is a part of, or nil. Env.Mu is held.
func (c *claim) wholeLocked() *claim {
	if m := c.more.Load(); m != nil {
		return m.whole
	}
	return nil
}

// inLog returns what the log has of a claim, or nil.
func (c *claim) inLog(state lockfsm.View) *queue.Claim {
	return state.Claim(c.session.id, c.name, c.seq)
}

func (c *claim) ref() RequestRef { return RequestRef{Session: c.session.id, Name: c.name, Seq: c.seq} }

// ticket returns what the claim counts for in the quotas.
func (c *claim) ticket() quota.Request {
	t := quota.Request{Account: c.session.quota, Rule: c.rule}
	if m := c.more.Load(); m != nil {
		t.Names = m.names
	}
	return t
}

// releaseQuota is called before a claim is forgotten.
func (c *claim) releaseQuota() {
	if q := c.session.holder.quotas; q != nil {
		q.Release(c.ticket(), c.wait && !c.granted())
	}
}

func (c *claim) aside() *asides {
	c.now.CompareAndSwap(uint32(claimLent), uint32(claimWatched))
	if c.asides == nil {
		c.asides = new(asides)
	}
	return c.asides
}

// moreLocked returns what a hold has more, made if need be. Env.Mu is held.
func (c *claim) moreLocked() *holdMore {
	m := c.more.Load()
	if m == nil {
		m = &holdMore{names: []string{c.name}, tokens: []fencing.Token{c.token}, AcquireOptions: OptionsOf(nil)}
		c.more.Store(m)
	}
	return m
}

func (c *claim) names() []string {
	if m := c.more.Load(); m != nil {
		return m.names
	}
	return []string{c.name}
}

// passOnLocked passes a request on to the holder. Env.Mu is held.
func (c *claim) passOnLocked(r locktype.YieldRequest) {
	m := c.moreLocked()
	if m.whole != nil {
		m = m.whole.moreLocked()
	}
	latest := m.requests()
	select {
	case <-latest:
	default:
	}
	latest <- r
}

// command is how an acquisition is asked for.
func (x *claim) command() wire.Command {
	c := wire.Command{Op: wire.Acquire, Session: x.session.id.Seq, Hold: x.seq,
		Name: x.name, Mode: uint8(queue.Exclusive), Wait: x.wait, Limit: uint64(x.limit)}
	m := x.more.Load()
	if m == nil || !m.asked {
		return c
	}
	c.Op, c.Name, c.Mode = wire.Take, "", uint8(m.Mode)
	if m.Linger > 0 {
		c.Op = wire.Linger
	}
	c.Extras = &wire.Extras{
		Names: m.names, Permits: uint64(m.Permits), Total: uint64(m.Limit), MaxWaits: x.session.maxWaits,
		MaxHold: Milliseconds(m.MaxHold), MinHold: Milliseconds(m.MinHold), Delay: Milliseconds(m.Delay), Value: m.Value,
	}
	return c
}

// size is about how many bytes command takes in an entry.
func (c *claim) size() int {
	size := len(c.name) + 32
	if m := c.more.Load(); m != nil {
		size += 64 + len(m.Value)
		for _, name := range m.names {
			size += len(name) + 4
		}
	}
	return size
}

// asides are what few look at of a hold: each is made when it is first asked for.
type asides struct {
	done     chan struct{} // closed when it is held no more
	freed    chan struct{} // closed when the cluster has freed it, for all but the first who waits
	contexts map[*holdContext]struct{}
	err      error               // why it was refused or lost
	queued   *locktype.HeldError // of a client: who had the lock when it was queued
}

// endContextsLocked ends the contexts that follow the hold, each in a goroutine of its own: a
// context that ends asks its parent, which may be a type of the program's that blocks, and
// Env.Mu is held.
func (a *asides) endContextsLocked(err error) {
	for hc := range a.contexts {
		go hc.end(err)
	}
	a.contexts = nil
}

// holdMore is what a hold has beside an exclusive lock on one name. What the first
// part says is not changed once the hold was handed out; the rest is guarded by
// Env.Mu.
type holdMore struct {
	asked  bool     // it was asked for with more than a plain acquire can say
	names  []string // all of them, in order
	tokens []fencing.Token
	slots  []int
	AcquireOptions
	until time.Duration // by the trust clock, when MaxHold ends for the holder; 0 for never

	missing int // names that were not granted yet
	timer   *clock.Timer
	yield   chan locktype.YieldRequest

	parts []*Hold // of a set: see split
	whole *claim  // the set that this hold is a part of
}

func newHoldMore(r AcquireArgs) *holdMore {
	m := &holdMore{asked: true, names: r.Names, AcquireOptions: r.Options}
	if len(m.names) == 0 {
		m.names = []string{r.Name}
	}
	m.tokens, m.missing = make([]fencing.Token, len(m.names)), len(m.names)
	return m
}

func (m *holdMore) requests() chan locktype.YieldRequest {
	if m.yield == nil {
		m.yield = make(chan locktype.YieldRequest, 1)
	}
	return m.yield
}
