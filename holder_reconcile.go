package quorumlock

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// reconcileLocked settles what is under way from the state itself, after a snapshot took the place of entries whose
// effects were not seen here. The state machine's lock and n.mu are held.
func (g *group) reconcileLocked() {
	state := g.fsm.viewLocked()
	if p := state.Registry().Process(g.n.self.Replica, g.n.self.Epoch); p != nil {
		g.reconcileClaimsLocked(state, p)
		g.reconcileCallsLocked(state, p)
	} else if isClosed(g.booted) { // else this incarnation has not begun yet
		g.n.failLocked(errReplaced(g.n.self))
	}
}

// reconcileExcerpt is reconcileLocked for what a replica shows over a link. It runs with the state machine's lock held.
func (g *group) reconcileExcerpt() {
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	g.beginEntryLocked()
	state := g.fsm.viewLocked()
	if p := state.Registry().Process(g.n.self.Replica, g.n.self.Epoch); p != nil {
		g.reconcileClaimsLocked(state, p)
		g.doubtLocked(state, p.Batch)
		g.reconcileCallsLocked(state, p)
	}
}

// reconcileClaimsLocked settles the sessions and their claims.
func (g *group) reconcileClaimsLocked(state lockfsm.View, p *sessions.Process) {
	g.begunLocked()
	if !g.n.inSlot() { // else the owner has said it, and for how long
		g.heartbeat.ack(p.Renewal) // first, since the trust in a session that is confirmed counts from it
	}
	g.inheritLocked(state, p)
	g.reconcileSessionsLocked(state, p)
	for _, own := range g.sessions {
		for _, c := range slices.SortedFunc(own.claims.all(), byNumber) {
			if c.batch != 0 && c.batch <= p.Batch {
				g.reconcileClaimLocked(state, c)
			}
		}
		g.n.extendLocked(own) // last: a hold that is gone is not to be trusted for longer for a moment
	}
}

// reconcileCallsLocked settles the calls and batches that were applied.
func (g *group) reconcileCallsLocked(state lockfsm.View, p *sessions.Process) {
	g.calls.settle(p.Batch, func(c wire.Command) lockfsm.Cause { return state.Outcome(g.n.self, c) })
	for number := range g.proposer.sent {
		if number <= p.Batch {
			g.proposer.settle(number)
		}
	}
}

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
		c.endLocked(&RevokedError{Audit: Audit{By: "unknown", Reason: "this replica fell behind and did not see it"}})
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
		if own.Mode != queue.Exclusive {
			c.moreLocked().mode = own.Mode // it may have been downgraded
		}
		if own.Is(queue.Lingers) && own.Queue().Waiting() > 0 {
			c.settleLocked() // the recall may have been missed
		}
	default:
		c.standLocked()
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
		sum.Claim(c.session.id.Seq, c.seq, queue.Exclusive, c.token)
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
