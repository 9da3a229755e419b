package quorumlock

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/raft"
	"github.com/quorumlock/quorumlock/sessions"
)

// A localGroup is one Raft group with its state. It extends the holder's side of the group.
type localGroup struct {
	*group
	engine raft.Engine // nil until attach

	n              *localState
	changes        changes // for those who watch
	grants, queued uint64  // effects since this replica started; guarded by the state machine's lock

	// n.mu guards these, and is taken after the state machine's lock.
	monitor sessions.Monitor
	timers  timers

	// Of leaderLoop alone: closed when the last call of each kind has returned.
	expiring, hooking chan struct{}
}

func newLocalGroup(n *localState, own *group) *localGroup {
	g := &localGroup{group: own, n: n, monitor: sessions.Monitor{Stall: n.ElectionTimeout / 2}}
	g.changes.bell, g.changes.kept = &n.bell, keeps(len(n.holder.allGroups()))
	g.fsm.onApply(g.applyEffects)
	g.fsm.onRestore(g.reconcile)
	return g
}

// inquire asks the group for something that changes nothing. A try whose answer was
// lost is repeated: reads can get lost without a word.
func (g *localGroup) inquire(ctx context.Context, question func(context.Context) error) error {
	n, begun := g.n, g.n.age()
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		if err := n.err(); err != nil {
			return err
		}
		try, cancel := n.clk.WithTimeout(ctx, n.ElectionTimeout/4)
		err := question(try)
		cancel()
		if err == nil {
			return nil
		}
		n.later(backoff, ctx.Done())
		switch {
		case ctx.Err() == nil:
		case n.age()-begun >= n.ElectionTimeout:
			return withCtx(n.NoQuorum(), ctx.Err())
		default:
			return g.noAnswer(ctx.Err())
		}
	}
}

// onLeader notes who leads, and reports whether that is news.
func (g *localGroup) onLeader(replica, term uint64) bool {
	n := g.n
	n.mu.Lock()
	defer n.mu.Unlock()
	if !g.setLeaderLocked(replica, term) {
		return false
	}
	if replica != 0 {
		n.holder.setOutage(nil)
	}
	n.observer.leaderChanged(g.index)
	if g.leadsLocked() {
		g.monitor.Lead(n.clk.Now())
		nudge(n.led)
	} else {
		g.monitor.Follow()
	}
	return true
}

// leadsLocked reports whether this replica leads the group. n.mu is held.
func (g *localGroup) leadsLocked() bool {
	leader, _ := g.leaderLocked()
	return leader == g.n.ReplicaID
}

// renewedAtLocked returns when this replica applied the last renewal of a process. n.mu is held.
func (g *localGroup) renewedAtLocked(replica, epoch uint64) (time.Time, bool) {
	return g.monitor.RenewedAt(replica, epoch)
}

// hasSessions reports whether a process has open sessions.
func (g *localGroup) hasSessions(replica, epoch uint64) (has bool) {
	g.fsm.view(func(state lockfsm.View) {
		p := state.Registry().Process(replica, epoch)
		has = p != nil && p.Len() > 0
	})
	return has
}
