package quorumlock

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// applyEffects acts on the effects of one entry. It runs in the engine's goroutine with
// the state machine's lock held, in log order, for every entry on every replica:
// this is how a call learns its outcome. It must not block.
func (g *group) applyEffects(effects []lockfsm.Effect) {
	if g.fsm.watchedLocked() {
		g.noticeLocked(effects)
	}
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	if s := g.n.opts.slot; s != nil && s.overdrawn(g.fsm.viewLocked()) {
		g.n.failLocked(errTokens) // and nobody is told of it
		return
	}
	g.n.stats.entered()
	for i := range effects {
		e := &effects[i]
		g.fsm.seen[e.Kind]++
		switch e.Kind {
		case lockfsm.Renewed:
			g.monitor.Renewed(e.Session.Replica, e.Session.Epoch, e.N, g.n.clk.Now())
		case lockfsm.Timed:
			g.timers.begin(lockfsm.TimeID{Who: e.Session, Hold: e.Hold, What: e.What}, g.n.clk.Now().Add(time.Duration(e.N)*time.Millisecond))
		case lockfsm.Untimed:
			g.timers.end(lockfsm.TimeID{Who: e.Session, Hold: e.Hold, What: e.What})
		case lockfsm.Halted:
			g.n.failLocked(g.fsm.haltedLocked())
		case lockfsm.Restored:
			g.restoredPartLocked(e)
		case lockfsm.Raised:
			g.noteLevelLocked()
			if isClosed(g.ready) { // else it may have been long ago
				g.n.log.Info("feature level raised", "level", e.N)
			}
		case lockfsm.Ended:
			g.n.stats.ended(e.Cause)
		case lockfsm.Enrolled:
			if e.Cause == 0 {
				g.monitor.Renewed(e.Session.Replica, e.Session.Epoch, 0, g.n.clk.Now())
				g.linkedLocked(e.Session.Replica, 0)
			}
		case lockfsm.Dropped:
			g.monitor.Forgotten(e.Session.Replica)
			delete(g.linked, e.Session.Replica)
		case lockfsm.Linked:
			g.linkedLocked(e.Session.Replica, e.N)
		}
		if len(g.n.served) > 0 {
			g.tellLocked(e)
		}
		if len(g.n.hosted) > 0 {
			g.tellHostedLocked(e)
		}
		if e.Session.Replica == g.n.self.Replica && e.Session.Epoch == g.n.self.Epoch {
			g.applyOwnLocked(e)
		}
	}
	g.blockers = nil
}

// applyOwnLocked acts on an effect of this process's own.
func (g *group) applyOwnLocked(e *lockfsm.Effect) {
	switch e.Kind {
	case lockfsm.Booted:
		if e.Cause != 0 {
			g.n.failLocked(errReplaced(g.n.self))
			return
		}
		g.begunLocked()
	case lockfsm.Renewed:
		g.acknowledgedLocked(e)
	case lockfsm.Batch:
		g.batchAppliedLocked(e)
	case lockfsm.Opened:
		g.confirmLocked(g.sessions[e.Session.Seq])
	case lockfsm.Ended:
		if p := g.sessions[e.Session.Seq]; p != nil {
			g.n.forgetPartLocked(p, endOf(e))
		}
	case lockfsm.Granted:
		if c := g.claimLocked(e); c != nil {
			c.grantLocked(e.Name, e.Token, e.N > 0)
		}
	case lockfsm.Queued:
		if c := g.claimLocked(e); c != nil {
			c.standLocked()
			if g.told != nil {
				c.aside().queued = g.heldLocked()
			}
		}
	case lockfsm.Refused:
		g.refuseLocked(g.claimLocked(e), e.Name, e.Cause)
	case lockfsm.Lost, lockfsm.Left:
		if c := g.claimLocked(e); c != nil {
			c = c.presentLocked()
			if e.Cause != 0 { // 0 for a wait that its caller gave up
				c.endLocked(endOf(e))
			}
			c.goneLocked()
		}
	case lockfsm.Released, lockfsm.Gone, lockfsm.Kept:
		if c := g.claimLocked(e); c != nil {
			c.presentLocked().goneLocked()
		}
	case lockfsm.Recalled:
		if c := g.claimLocked(e); c != nil {
			c.settleLocked()
		}
	case lockfsm.Downgraded:
		if c := g.claimLocked(e); c != nil {
			c.moreLocked().mode = ModeShared
		}
	case lockfsm.Asked:
		if c := g.claimLocked(e); c != nil {
			if c = c.settleLocked(); c.granted() {
				audit, _ := auditOf(e.Note)
				c.passOnLocked(YieldRequest{audit})
			}
		}
	case lockfsm.Answered:
		if x := g.calls.under[e.Hold]; x != nil && x.answer == nil {
			g.undoLocked(&x.command, e.N)
		}
		g.calls.answer(e.Hold, reply{e.Cause, e.N})
	}
}

func (g *group) begunLocked() {
	if !isClosed(g.booted) {
		close(g.booted)
	}
	g.settleReadyLocked()
}

// settleReadyLocked lets this process ask for something, once its incarnation has begun and what was
// to be restored is there.
func (g *group) settleReadyLocked() {
	if isClosed(g.booted) && !isClosed(g.ready) && !g.awaitsLocked() {
		close(g.ready)
		if !g.proposer.empty() {
			g.dispatchLocked()
		}
		switch self := g.n.self; {
		case g.n.opts.chained || g.n.opts.slot != nil: // a part of another node
		case g.n.up != nil:
			g.n.log.Info("ready", "client", self.Replica, "epoch", self.Epoch)
		default:
			g.n.log.Info("ready", "replica", self.Replica, "epoch", self.Epoch)
		}
	}
}

func (g *group) acknowledgedLocked(e *lockfsm.Effect) {
	if g.heartbeat.ack(e.N) {
		g.heartbeat.span = trusted(time.Duration(e.Hold) * time.Millisecond)
		for _, p := range g.sessions {
			if p.former {
				g.confirmLocked(p)
			}
			g.n.extendLocked(p)
		}
	}
}

// batchAppliedLocked ends the sending of a batch that was applied, now or before. One that came
// too early is sent again by its loop. One of an incarnation that is over means that the
// directory is open elsewhere too.
func (g *group) batchAppliedLocked(e *lockfsm.Effect) {
	switch e.Cause {
	case lockfsm.CauseStranger:
		if g.told == nil { // a client begins anew with its next link
			g.n.failLocked(errReplaced(g.n.self))
		}
	case lockfsm.CauseGap:
		if g.told != nil {
			g.resendSoonLocked()
		}
	default:
		g.n.stats.settled(g.proposer.sent[e.N])
		g.proposer.settle(e.N)
	}
}

func errReplaced(self sessions.ID) error {
	return fmt.Errorf("%w: another process has opened replica %d after this one (epoch %d): was the directory copied?",
		ErrDirectory, self.Replica, self.Epoch)
}

// confirmLocked notes that the group has opened a session.
func (g *group) confirmLocked(p *groupSession) {
	if p == nil || p.opened || p.state == sessionOver {
		return
	}
	// This incarnation has renewed nothing yet, or has not seen in which other groups there is something of the session.
	if p.former && (g.heartbeat.since == 0 || slices.ContainsFunc(g.n.groups, func(x *group) bool { return !x.inherited })) {
		return
	}
	p.opened, p.state = true, sessionOpen
	g.n.extendLocked(p)
	// What was inherited is held in groups already: nobody is to rely on it until each of them has renewed it.
	if !isClosed(p.settled) && (!p.former || !slices.ContainsFunc(p.inGroups, func(x *groupSession) bool { return x != nil && !x.opened })) {
		close(p.settled)
	}
	nudge(g.n.wanted)
}

// claimLocked returns the claim that an effect is about, or nil.
func (g *group) claimLocked(e *lockfsm.Effect) *claim {
	if p := g.sessions[e.Session.Seq]; p != nil {
		return p.claims.get(e.Hold)
	}
	return nil
}

// refuseLocked tells a call why it cannot have the lock: of several, the one named.
func (g *group) refuseLocked(c *claim, name string, why lockfsm.Cause) {
	if c == nil {
		return
	}
	if !c.unanswered() {
		c.goneLocked()
		return
	}
	g.n.stats.refused(refusalOf(why))
	switch state := g.fsm.viewLocked(); why {
	case lockfsm.CauseHeld:
		if g.told != nil {
			c.refuseLocked(g.heldLocked())
			return
		}
		c.refuseLocked(heldError(state, c.inLog(state), name))
	case lockfsm.CauseMode, lockfsm.CauseLimit:
		if g.told != nil {
			held := g.heldLocked()
			c.refuseLocked(modeError(c, name, held.Mode, held.Limit))
			return
		}
		l := state.Queue(name)
		if l == nil {
			c.refuseLocked(ErrMode)
			return
		}
		c.refuseLocked(modeError(c, name, modeOf(l), int(l.Limit())))
	default:
		c.refuseLocked(errorOf(why))
	}
}

// reconcile settles what is under way from the state itself, after a snapshot took
// the place of entries whose effects were not seen here. It runs with the state
// machine's lock held.
func (g *group) reconcile() {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.n.stats.entered()
	g.noteLevelLocked()
	state := g.fsm.viewLocked()
	if g.fsm.watchedLocked() {
		g.changes.skip()
	}
	for p := range state.Registry().Processes() {
		g.monitor.Renewed(p.Replica, p.Epoch, p.Renewal, g.n.clk.Now())
	}
	g.timers.keep(state.Times(), g.n.clk.Now())
	for _, s := range g.n.served {
		if s.shown[g.index] {
			g.showLocked(s)
		}
	}
	for client := range g.n.hosted {
		g.recountHostedLocked(client)
	}
	p := state.Registry().Process(g.n.self.Replica, g.n.self.Epoch)
	if p == nil { // this incarnation has not begun yet
		if isClosed(g.booted) && g.n.up == nil {
			g.n.failLocked(errReplaced(g.n.self))
		}
		return
	}
	g.begunLocked()
	if !g.n.opts.chained { // else the owner has said it, and for how long
		g.heartbeat.ack(p.Renewal) // first, since the trust in a session that is confirmed counts from it
	}
	if g.n.up != nil {
		g.inheritLocked(state, p)
	}
	g.reconcileSessionsLocked(state, p)
	for _, own := range g.sessions {
		for _, c := range slices.SortedFunc(own.claims.all(), byNumber) {
			if c.batch != 0 && c.batch <= p.Batch {
				g.reconcileClaimLocked(state, c)
			}
		}
		g.n.extendLocked(own) // last: a hold that is gone is not to be trusted for longer for a moment
	}
	if g.n.up != nil {
		g.doubtLocked(state, p.Batch)
	}
	g.calls.settle(p.Batch, func(c wire.Command) lockfsm.Cause { return state.Outcome(g.n.self, c) })
	for number := range g.proposer.sent {
		if number <= p.Batch {
			g.proposer.settle(number)
		}
	}
}

// show is showLocked for a new link. Clients of a dead replica come at once, and the state machine's lock goes to whoever has waited
// longest. So one at a time asks for it, and an entry that renews others waits for one excerpt at most.
func (g *group) show(s *served) {
	g.n.showing.Lock()
	defer g.n.showing.Unlock()
	g.fsm.change(func() {
		g.n.mu.Lock()
		defer g.n.mu.Unlock()
		g.showLocked(s)
	})
}

// showLocked shows a client what the state of the group has of it, or says that the client knows it all. From then on it is told
// what follows. The state machine's lock and n.mu are held.
func (g *group) showLocked(s *served) {
	state := g.fsm.viewLocked()
	p := state.Registry().Process(s.id.Replica, s.id.Epoch)
	if p == nil {
		s.end(errForgotten)
		return
	}
	if p.Batch/sessions.Numbers != s.first/sessions.Numbers {
		s.end(ErrTakenOver)
		return
	}
	s.batch[g.index] = p.Batch
	s.tally.recount(g.index, state, p)
	var excerpt []byte // none if the client knows it all
	sum, recalls := state.Sum(p, s.hello.Level)
	known := !s.shown[g.index] && g.index < len(s.hello.Known) && s.hello.Known[g.index] == sum
	if !known {
		excerpt, recalls = state.Excerpt(s.id, s.hello.Level)
	}
	s.shown[g.index] = true
	if known || s.n.opts.slot != nil {
		g.tellLocked(&lockfsm.Effect{Kind: lockfsm.Renewed, Session: s.id, N: p.Renewal})
	}
	s.putLocked(outgoing{frame: groupFrame(frameState, g.index, excerpt)})
	for i := range recalls {
		notice := noticeOf(g.index, &recalls[i])
		s.tellLocked(&notice)
	}
}

// known sums up what a client knows to have in the group. If the replica behind its next link has just that, reconcile would
// find nothing to do. The zero Sum says that there is more to settle, and no replica has that.
func (g *group) known() (sum lockfsm.Sum) {
	level := g.level()
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	applied := g.proposer.last
	for number := range g.proposer.sent {
		applied = min(applied, number-1)
	}
	for _, x := range g.calls.under {
		if x.batch != 0 && x.batch <= applied {
			return sum
		}
	}
	if !isClosed(g.booted) {
		return sum
	}
	sum = lockfsm.SumOf(level, g.n.self, applied)
	for _, p := range g.sessions {
		switch {
		case p.opened:
			sum.Session(p.id.Seq)
		case p.batch != 0 && p.batch <= applied:
			return lockfsm.Sum{}
		}
		for c := range p.claims.all() {
			switch {
			case c.batch == 0 || c.batch > applied:
			case c.state() == claimSent:
				return lockfsm.Sum{}
			default:
				c.sumLocked(&sum)
			}
		}
	}
	return sum
}

func (c *claim) sumLocked(sum *lockfsm.Sum) {
	m := c.more.Load()
	if m == nil {
		sum.Claim(c.session.id.Seq, c.seq, ModeExclusive, c.token)
		return
	}
	for _, token := range m.tokens {
		if len(m.tokens) == 1 { // it may have grown since, if the lock lingers
			token = c.token
		}
		sum.Claim(c.session.id.Seq, c.seq, m.mode, token)
	}
}

// doubtLocked settles calls of a client that a replica may have left out of their batch, and said so over a link that has ended. The
// state shows which ticks it has claimed. To claim one once more, or to ask a holder once more, does no harm. What else was
// asked for is not asked again, since it could undo what others did in between.
func (g *group) doubtLocked(state lockfsm.View, applied uint64) {
	for number, x := range g.calls.under {
		if x.batch == 0 || x.batch > applied {
			continue
		}
		switch x.command.Op {
		case wire.Claim, wire.Ask:
			if x.command.Op == wire.Ask || state.Outcome(g.n.self, x.command) != 0 {
				x.batch = 0
				g.proposer.ask(x.command)
			}
		case wire.Resize, wire.Forget:
			x.refused = errDoubt
			g.calls.answer(number, reply{})
		}
	}
}

var errDoubt = fmt.Errorf("%w: the link to the replica ended before its answer came, and the call may have taken effect or not", ErrNoQuorum)

// reconcileSessionsLocked confirms the sessions that are in the registry. One that is not,
// although its opening was applied, is over.
func (g *group) reconcileSessionsLocked(state lockfsm.View, p *sessions.Process) {
	for _, own := range g.sessions {
		switch applied := own.batch != 0 && own.batch <= p.Batch; {
		case state.Registry().Session(own.id) != nil:
			g.confirmLocked(own)
		case applied:
			g.n.forgetPartLocked(own, ErrSessionExpired)
		}
	}
}

func byNumber(a, b *claim) int { return cmp.Compare(a.seq, b.seq) }

// reconcileClaimLocked settles a claim whose batch was applied. What waits in no queue is
// over. A hold was revoked, and who did that is lost, or held for too long. Of
// anything else nothing is left, and why is lost: it is asked for once more.
func (g *group) reconcileClaimLocked(state lockfsm.View, c *claim) {
	own := state.Claim(c.session.id, c.name, c.seq)
	if own == nil {
		c = c.presentLocked()
	}
	switch {
	case own == nil && c.granted():
		if c.overdue() {
			c.loseLocked(ErrMaxHold)
		}
		c.endLocked(&RevokedError{Audit{By: "unknown", Reason: "this replica fell behind and did not see it"}})
		c.goneLocked()
	case own == nil && c.state() == claimAbandoned:
		c.goneLocked()
	case own == nil:
		c.askLocked()
	case own.Holds():
		for _, p := range own.Parts() {
			name := c.name // a record's claim is in no line
			if p.Queue() != nil {
				name = p.Queue().Name
			}
			c.grantLocked(name, p.Token, own.Is(queue.Lingers))
		}
		if own.Mode != ModeExclusive {
			c.moreLocked().mode = own.Mode // it may have been downgraded
		}
		if own.Is(queue.Lingers) && own.Queue().Waiting() > 0 {
			c.settleLocked() // the recall may have been missed
		}
	default:
		c.standLocked()
	}
}

// restoredPartLocked hears that a part was restored, or was not needed.
func (g *group) restoredPartLocked(e *lockfsm.Effect) {
	if e.Cause != 0 && g.n.restored != "" && g.fsm.viewLocked().Origin().Sum != g.n.restored {
		g.n.failLocked(fmt.Errorf("%w: this cluster was bootstrapped without backup %.8s", ErrBackup, g.n.restored))
		return
	}
	g.settleReadyLocked()
}
