package local

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// Propose implements session.Backend. A forwarded proposal that its leader dropped is never heard of again, so an attempt is short.
func (ls *State) Propose(ctx context.Context, group int, entry []byte) {
	ctx, cancel := ls.Clock.WithTimeout(ctx, ls.ElectionTimeout/2)
	defer cancel()
	if err := ls.Groups[group].RaftLog().Propose(ctx, entry); err != nil {
		ls.Log.Debug("proposal to be repeated", "err", err)
	}
}

// Barrier implements session.Backend.
func (ls *State) Barrier(ctx context.Context, group int) error {
	g := ls.Groups[group]
	return g.RetryRead(ctx, func(ctx context.Context) error { return g.RaftLog().Barrier(ctx) })
}

// Accepts implements session.Backend. A replica may propose anything.
func (ls *State) Accepts(sessions.ID, wire.Command) bool { return true }

// InContact implements session.Backend.
func (ls *State) InContact(group int) bool { return ls.Groups[group].RaftLog().InContact() }

// RoundTrip implements session.Backend.
func (ls *State) RoundTrip(group int) time.Duration { return ls.logs.RoundTrip(group) }

// NoQuorum implements session.Backend.
func (ls *State) NoQuorum() error { return ls.hooks.NoQuorum() }

// Reconnected implements session.Backend. The log is in this process.
func (ls *State) Reconnected(time.Duration) bool { return false }

// Holds implements session.Backend. There is never another claim with the same number.
func (ls *State) Holds(ctx context.Context, c session.RequestRef) (held bool, err error) {
	g := ls.GroupOf(c.Name)
	if err := g.Barrier(ctx); err != nil {
		return false, err
	}
	g.Machine.View(func(state lockfsm.View) {
		own := state.Claim(c.Session, c.Name, c.Seq)
		held = own != nil && own.Holds()
	})
	return held, nil
}

// Blocker implements session.Backend.
func (ls *State) Blocker(c session.RequestRef) *locktype.HeldError {
	var refusal *machine.Rejection
	m := ls.GroupOf(c.Name).Machine
	m.Update(func() {
		own := m.ViewLocked().Claim(c.Session, c.Name, c.Seq)
		refusal = m.RejectionLocked(own, firstBusy(own, c.Name))
	})
	return refusal.HeldError()
}

// firstBusy returns which of a wait's names is in its way: the first one that
// another session holds, or that others wait for before it.
func firstBusy(own *queue.Claim, first string) string {
	if own == nil || !own.Joint() || own.Holds() {
		return first
	}
	for _, p := range own.Parts() {
		if l := p.Queue(); l.Holding() > 0 || l.Delayed() || p.Ahead() > 0 {
			return l.Name
		}
	}
	return first
}

// LastTick implements session.Backend.
func (ls *State) LastTick(_ context.Context, job string) (info locktype.JobInfo) {
	ls.GroupOf(job).Machine.View(func(state lockfsm.View) {
		if j := state.Job(job); j != nil {
			info = machine.JobInfo(j)
		}
	})
	return info
}

// Release implements session.Backend.
func (ls *State) Release() error { return ls.logs.Close() }
