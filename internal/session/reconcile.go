package session

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// ReconcileLocked settles what is under way from the state itself, after a snapshot took the place of entries whose
// effects were not seen here. The state machine's lock and Env.Mu are held.
func (g *Group) ReconcileLocked() {
	state := g.Machine.ViewLocked()
	if p := state.Registry().Process(g.holder.self.Replica, g.holder.self.Epoch); p != nil {
		g.reconcileProcessLocked(p)
		g.reconcileClaimsLocked(state, p)
		g.reconcileCallsLocked(state, p)
	} else if proc.IsClosed(g.booted) { // else this incarnation has not begun yet
		g.holder.FailLocked(errReplaced(g.holder.self))
	}
}

// reconcileExcerpt is ReconcileLocked for what a replica shows over a link. It runs with the state machine's lock held.
func (g *remoteGroup) reconcileExcerpt() {
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	g.BeginEntryLocked()
	state := g.Machine.ViewLocked()
	if p := state.Registry().Process(g.holder.self.Replica, g.holder.self.Epoch); p != nil {
		g.reconcileProcessLocked(p)
		g.inheritLocked(state, p)
		g.reconcileClaimsLocked(state, p)
		g.doubtLocked(state, p.Batch)
		g.reconcileCallsLocked(state, p)
	}
}

// reconcileProcessLocked records that this incarnation has booted, and its last renewal. It comes first, since the local
// lease of a session that is confirmed counts from that renewal.
func (g *Group) reconcileProcessLocked(p *sessions.Process) {
	g.begunLocked()
	g.holder.policy.restoredLocked(g, p.Renewal)
}

// reconcileClaimsLocked settles the sessions and their claims.
func (g *Group) reconcileClaimsLocked(state lockfsm.View, p *sessions.Process) {
	g.reconcileSessionsLocked(state, p)
	for _, own := range g.sessions {
		for _, c := range slices.SortedFunc(own.claims.all(), byNumber) {
			if c.batch != 0 && c.batch <= p.Batch {
				g.reconcileClaimLocked(state, c)
			}
		}
		g.holder.extendLocked(own) // last: a hold that is gone is not to be trusted for longer for a moment
	}
}

// reconcileCallsLocked settles the calls and batches that were applied.
func (g *Group) reconcileCallsLocked(state lockfsm.View, p *sessions.Process) {
	g.calls.settle(p.Batch, func(c wire.Command) lockfsm.Cause { return state.Outcome(g.holder.self, c) })
	for number := range g.proposer.sent {
		if number <= p.Batch {
			g.proposer.settle(number)
		}
	}
}

// reconcileSessionsLocked confirms the sessions that are in the registry. One that is not,
// although its opening was applied, is over.
func (g *Group) reconcileSessionsLocked(state lockfsm.View, p *sessions.Process) {
	for _, own := range g.sessions {
		switch applied := own.batch != 0 && own.batch <= p.Batch; {
		case state.Registry().Session(own.id) != nil:
			g.confirmLocked(own)
		case applied:
			g.holder.forgetPartLocked(own, errs.ErrSessionExpired)
		}
	}
}

func byNumber(a, b *claim) int { return cmp.Compare(a.seq, b.seq) }

// reconcileClaimLocked settles a claim whose batch was applied. What waits in no queue is
// over. A hold was revoked, and who did that is lost, or held for too long. Of
// anything else nothing is left, and why is lost: it is asked for once more.
func (g *Group) reconcileClaimLocked(state lockfsm.View, c *claim) {
	own := state.Claim(c.session.id, c.name, c.seq)
	if own == nil {
		c = c.presentLocked()
	}
	switch {
	case own == nil && c.granted():
		if c.overdue() {
			c.loseLocked(errs.ErrMaxHold)
		}
		c.endLocked(&locktype.RevokedError{Audit: locktype.Audit{By: "unknown", Reason: "this replica fell behind and did not see it"}})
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
			c.grantLocked(name, p.Token, own.Is(queue.Lingers), stateSource{g.Machine})
		}
		if own.Mode != queue.Exclusive {
			c.moreLocked().Mode = own.Mode // it may have been downgraded
		}
		if own.Is(queue.Lingers) && own.Queue().Waiting() > 0 {
			c.settleLocked() // the recall may have been missed
		}
	default:
		c.standLocked()
	}
}

// Checksum sums up what a client knows to have in the group. If the replica behind its next link has just that,
// reconcileExcerpt would find nothing to do. The zero Sum says that there is more to settle, and no replica has that.
func (g *Group) Checksum() (sum lockfsm.Digest) {
	level := g.Level()
	g.holder.Mu.Lock()
	defer g.holder.Mu.Unlock()
	applied := g.proposer.last
	for number := range g.proposer.sent {
		applied = min(applied, number-1)
	}
	for _, x := range g.calls.under {
		if x.batch != 0 && x.batch <= applied {
			return sum
		}
	}
	if !proc.IsClosed(g.booted) {
		return sum
	}
	sum = lockfsm.NewDigest(level, g.holder.self, applied)
	for _, p := range g.sessions {
		switch {
		case p.opened:
			sum.Session(p.id.Seq)
		case p.batch != 0 && p.batch <= applied:
			return lockfsm.Digest{}
		}
		for c := range p.claims.all() {
			switch {
			case c.batch == 0 || c.batch > applied:
			case c.state() == claimSent:
				return lockfsm.Digest{}
			default:
				c.sumLocked(&sum)
			}
		}
	}
	return sum
}

func (c *claim) sumLocked(sum *lockfsm.Digest) {
	m := c.more.Load()
	if m == nil {
		sum.Claim(c.session.id.Seq, c.seq, queue.Exclusive, c.token)
		return
	}
	for _, token := range m.tokens {
		if len(m.tokens) == 1 { // it may have grown since, if the lock lingers
			token = c.token
		}
		sum.Claim(c.session.id.Seq, c.seq, m.Mode, token)
	}
}

// doubtLocked settles calls of a client that a replica may have left out of their batch, and said so over a link that has ended. The
// state shows which ticks it has claimed. To claim one once more, or to ask a holder once more, does no harm. What else was
// asked for is not asked again, since it could undo what others did in between.
func (g *remoteGroup) doubtLocked(state lockfsm.View, applied uint64) {
	for number, x := range g.calls.under {
		if x.batch == 0 || x.batch > applied {
			continue
		}
		switch x.command.Op {
		case wire.ClaimTick, wire.RequestYield:
			if x.command.Op == wire.RequestYield || state.Outcome(g.holder.self, x.command) != 0 {
				x.batch = 0
				g.proposer.ask(x.command)
			}
		case wire.Resize, wire.ForgetJob:
			x.refused = errDoubt
			g.calls.answer(number, Reply{})
		}
	}
}

var errDoubt = fmt.Errorf("%w: the link to the replica ended before its answer came, and the call may have taken effect or not", errs.ErrNoQuorum)
