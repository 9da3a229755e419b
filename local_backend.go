package quorumlock

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// Propose implements holder.Backend. A forwarded proposal that its leader dropped is never heard of again, so an attempt is short.
func (n *localState) Propose(ctx context.Context, group int, entry []byte) {
	ctx, cancel := n.clk.WithTimeout(ctx, n.ElectionTimeout/2)
	defer cancel()
	if err := n.groups[group].engine.Propose(ctx, entry); err != nil {
		n.log.Debug("proposal to be repeated", "err", err)
	}
}

// Barrier implements holder.Backend.
func (n *localState) Barrier(ctx context.Context, group int) error {
	g := n.groups[group]
	return g.inquire(ctx, g.engine.Barrier)
}

// Accepts implements holder.Backend. A replica may propose anything.
func (n *localState) Accepts(sessions.ID, wire.Command) bool { return true }

// Hears implements holder.Backend.
func (n *localState) Hears(group int) bool { return n.groups[group].engine.Hears() }

// NoQuorum implements holder.Backend.
func (n *localState) NoQuorum() error { return n.hooks.noQuorum() }

// Reconnected implements holder.Backend. The log is in this process.
func (n *localState) Reconnected(time.Duration) bool { return false }

// Holds implements holder.Backend. There is never another claim with the same number.
func (n *localState) Holds(ctx context.Context, c claimRef) (held bool, err error) {
	g := n.groupOf(c.name)
	if err := g.barrier(ctx); err != nil {
		return false, err
	}
	g.fsm.view(func(state lockfsm.View) {
		own := state.Claim(c.session, c.name, c.seq)
		held = own != nil && own.Holds()
	})
	return held, nil
}

// Blocker implements holder.Backend.
func (n *localState) Blocker(c claimRef) (held HeldError) {
	n.groupOf(c.name).fsm.view(func(state lockfsm.View) {
		own := state.Claim(c.session, c.name, c.seq)
		held = *heldError(state, own, firstBusy(own, c.name))
	})
	return held
}

// firstBusy returns which of a wait's names is in its way: the first one that
// another session holds, or that others wait for before it.
func firstBusy(own *queue.Claim, first string) string {
	if own == nil || !own.Joint() || own.Holds() {
		return first
	}
	for _, p := range own.Parts() {
		if l := p.Queue(); l.Holding() > 0 || len(l.Delays()) > 0 || p.Ahead() > 0 {
			return l.Name
		}
	}
	return first
}

// LastTick implements holder.Backend.
func (n *localState) LastTick(_ context.Context, job string) (info JobInfo) {
	n.groupOf(job).fsm.view(func(state lockfsm.View) {
		if j := state.Job(job); j != nil {
			info = infoOf(j)
		}
	})
	return info
}

// Release implements holder.Backend.
func (n *localState) Release() error { return n.host.Close() }
