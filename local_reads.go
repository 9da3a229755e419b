package quorumlock

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

type staleKey struct{}

func stale(ctx context.Context) bool { return ctx != nil && ctx.Value(staleKey{}) != nil }

// consult waits until this replica has applied what was committed anywhere, and what calls
// of this process left to be done.
func (n *Node) consult(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	if len(n.groups) == 1 {
		return n.groups[0].consult(ctx)
	}
	return atOnce(n.groups, func(g *group) error { return g.consult(ctx) })
}

// consultFor is consult for a call that only shows something.
func (n *Node) consultFor(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil || stale(ctx) {
		return cmp.Or(err, n.err())
	}
	return n.consult(ctx)
}

func (g *group) consult(ctx context.Context) error {
	if err := g.settleDebts(ctx); err != nil {
		return err
	}
	return g.barrier(ctx)
}

// describeLocked shows a lock as the state has it, with the times as this replica counts
// them. The state machine's lock is held.
func (g *group) describeLocked(state lockfsm.View, l *queue.Queue) LockInfo {
	info := describe(state, l)
	g.n.mu.Lock()
	defer g.n.mu.Unlock()
	at := func(id lockfsm.TimeID) (until time.Time) {
		if until, ok := g.timers.when(id); ok {
			return until.Round(0)
		}
		return time.Time{}
	}
	for _, b := range l.Delays() {
		if until := at(lockfsm.TimeID{Hold: b.ID, What: lockfsm.LockDelay}); until.After(info.DelayedUntil) {
			info.DelayedUntil = until
		}
	}
	i := 0
	for c := range l.Holders() {
		h := &info.Holders[i]
		i++
		h.HeldUntil = at(lockfsm.TimeID{Who: c.Session, Hold: c.Seq, What: lockfsm.MaxHold})
		h.KeptUntil = at(lockfsm.TimeID{Who: c.Session, Hold: c.Seq, What: lockfsm.MinHold})
		if s := state.Registry().Session(c.Session); s != nil {
			if renewed, ok := g.monitor.RenewedAt(c.Session.Replica, c.Session.Epoch); ok {
				h.LeaseUntil = renewed.Add(sessions.Lease(s.TTL)).Round(0)
			}
		}
	}
	return info
}

// with adds what another group says of the session, if it knows it: the session lasts
// as long as it does where it ends first.
func (i SessionInfo) with(other SessionInfo) SessionInfo {
	if other.ID.IsZero() {
		return i
	}
	i.Holds, i.Waits = i.Holds+other.Holds, i.Waits+other.Waits
	if other.OpenedAt.Before(i.OpenedAt) {
		i.OpenedAt = other.OpenedAt
	}
	if i.LeaseUntil.IsZero() || !other.LeaseUntil.IsZero() && other.LeaseUntil.Before(i.LeaseUntil) {
		i.RenewedAt, i.LeaseUntil = other.RenewedAt, other.LeaseUntil
	}
	return i
}

// describeSessions tells which sessions are alive in the group.
func (g *group) describeSessions() (infos []SessionInfo) {
	g.fsm.view(func(state lockfsm.View) {
		g.n.mu.Lock()
		defer g.n.mu.Unlock()
		for p := range state.Registry().Processes() {
			renewed, ok := g.monitor.RenewedAt(p.Replica, p.Epoch)
			for s := range p.Sessions() {
				i := SessionInfo{ID: s.ID, Owner: s.Owner, Replica: s.ID.Replica, TTL: s.TTL, OpenedAt: time.UnixMilli(s.OpenedAt)}
				if ok {
					i.RenewedAt, i.LeaseUntil = renewed.Round(0), renewed.Add(sessions.Lease(s.TTL)).Round(0)
				}
				i.Holds, i.Waits = state.Counts(s.ID)
				infos = append(infos, i)
			}
		}
	})
	return infos
}

// firstBusy returns which of a wait's names is in its way: the first one that
// another session holds, or that others wait for before it.
func firstBusy(state lockfsm.View, c *claim) string {
	own := state.Claim(c.session.id, c.name, c.seq)
	if own == nil || !own.Joint() || own.Holds() {
		return c.name
	}
	for _, p := range own.Parts() {
		if l := p.Queue(); l.Holding() > 0 || len(l.Delays()) > 0 || p.Ahead() > 0 {
			return l.Name
		}
	}
	return c.name
}

// lastTick returns what this replica, or that behind the link of a client, has seen of a job, or the zero JobInfo.
func (n *Node) lastTick(ctx context.Context, job string) (info JobInfo) {
	if n.up != nil { // without another try: the claim has its answer already
		if a, ok := n.up.try(ctx, question{What: askTick, Name: job}); ok && !a.Failed && a.err() == nil {
			_ = json.Unmarshal(a.Body, &info)
		}
		return info
	}
	g := n.groupOf(job)
	g.fsm.view(func(state lockfsm.View) {
		if j := state.Job(job); j != nil {
			info = infoOf(j)
		}
	})
	return info
}

// starvedJobs says of which jobs the last tick lies in the future, for Status.
func (n *Node) starvedJobs() (warnings []string) {
	now, some, more := n.clk.Now(), 3, 0
	for _, g := range n.groups {
		g.fsm.view(func(state lockfsm.View) {
			for j := range state.Jobs() {
				ahead := infoOf(j).Ahead(now)
				if ahead <= MaxTickAhead {
					continue
				}
				if len(warnings) == some {
					more++
					continue
				}
				warnings = append(warnings, fmt.Sprintf("job %q: tick %d, claimed by %s, reads as %s, which is %v ahead of the clock: "+
					"until then nobody can claim a run; set the clocks right, then forget the job (Admin.ForgetJob, quorumlock jobs forget)",
					j.Name, j.Tick, processName(j.By.Replica), now.Add(ahead).UTC().Format(time.RFC3339), ahead.Round(time.Second)))
			}
		})
	}
	slices.Sort(warnings)
	if more > 0 {
		warnings = append(warnings, fmt.Sprintf("%d more jobs have such a tick", more))
	}
	return warnings
}
