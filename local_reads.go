package quorumlock

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// consult waits until this replica has applied what was committed anywhere, and what calls
// of this process left to be done.
func (n *localState) consult(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil {
		return err
	}
	if len(n.groups) == 1 {
		return n.groups[0].consult(ctx)
	}
	return atOnce(n.groups, func(g *localGroup) error { return g.consult(ctx) })
}

// consultFor is consult for a call that only shows something.
func (n *localState) consultFor(ctx context.Context) error {
	if err := checkCtx(ctx); err != nil || stale(ctx) {
		return cmp.Or(err, n.err())
	}
	return n.consult(ctx)
}

// consult is that of the state for one group.
func (g *localGroup) consult(ctx context.Context) error {
	if err := g.settleDebts(ctx); err != nil {
		return err
	}
	return g.barrier(ctx)
}

// Describe implements protocol.Reader and holder.Backend.
func (n *localState) Describe(ctx context.Context, name string) (LockInfo, error) {
	if err := checkCall(ctx, name); err != nil {
		return LockInfo{}, err
	}
	g := n.groupOf(name)
	if !stale(ctx) {
		if err := g.consult(ctx); err != nil {
			return LockInfo{}, err
		}
	}
	info := LockInfo{Name: name}
	g.fsm.view(func(state lockfsm.View) {
		if l := state.Queue(name); l != nil {
			info = g.describeLocked(state, l)
		}
	})
	return info, nil
}

// Sessions implements protocol.Reader.
func (n *localState) Sessions(ctx context.Context) ([]SessionInfo, error) {
	if err := n.consultFor(ctx); err != nil {
		return nil, err
	}
	byID := make(map[sessions.ID]SessionInfo)
	for _, g := range n.groups {
		for _, i := range g.describeSessions() {
			byID[i.ID] = mergeSession(i, byID[i.ID])
		}
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b SessionInfo) int { return a.ID.Compare(b.ID) }), nil
}

// Jobs implements protocol.Reader.
func (n *localState) Jobs(ctx context.Context, prefix string) ([]JobInfo, error) {
	if err := n.consultFor(ctx); err != nil {
		return nil, err
	}
	var infos []JobInfo
	for _, g := range n.groups {
		g.fsm.view(func(state lockfsm.View) {
			for j := range state.Jobs() {
				if strings.HasPrefix(j.Name, prefix) {
					infos = append(infos, infoOf(j))
				}
			}
		})
	}
	slices.SortFunc(infos, func(a, b JobInfo) int { return strings.Compare(a.Name, b.Name) })
	return infos, nil
}

// describeLocked shows a lock as the state has it, with the times as this replica counts
// them. The state machine's lock is held.
func (g *localGroup) describeLocked(state lockfsm.View, l *queue.Queue) LockInfo {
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

// mergeSession adds what another group says of the session, if it knows it: the session lasts
// as long as it does where it ends first.
func mergeSession(i, other SessionInfo) SessionInfo {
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
func (g *localGroup) describeSessions() (infos []SessionInfo) {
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

// starvedJobs says of which jobs the last tick lies in the future, for Status.
func (n *localState) starvedJobs() (warnings []string) {
	now, some, more := n.clk.Now(), 3, 0
	for _, g := range n.groups {
		g.fsm.view(func(state lockfsm.View) {
			for j := range state.Jobs() {
				ahead := infoOf(j).Ahead(now)
				if ahead <= maxTickAhead {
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
