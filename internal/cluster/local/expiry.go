package local

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// leaderLoop looks after the groups that this replica leads: it lets their monitors look, and
// proposes what is found. It is one loop, since an idle leader wakes for each look.
func (ls *State) leaderLoop() {
	next := CheckEvery(ls.ElectionTimeout, 0)
	for ls.whileLeading(next) {
		next = CheckEvery(ls.ElectionTimeout, 0)
		for _, g := range ls.Leading() {
			g.lookAhead()
			due, again := g.findOverdue()
			next = min(next, again)
			if len(due.Sessions)+len(due.Times) > 0 || due.Level > 0 {
				ls.aside(&g.expiring, func() { g.expire(due) })
			}
			if f := ls.hooks.OnLead; f != nil {
				ls.aside(&g.hooking, func() { f(g.Index) })
			}
		}
	}
}

// aside calls f, unless the call before it still runs. Not in this goroutine: a monitor that does
// not look counts as stalled.
func (ls *State) aside(running *chan struct{}, f func()) {
	if *running != nil && !proc.IsClosed(*running) {
		return
	}
	done := make(chan struct{})
	*running = done
	ls.Goroutines.Go(func() {
		defer close(done)
		f()
	})
}

// whileLeading waits for d if this replica leads, and otherwise until it does; it
// reports whether the node goes on.
func (ls *State) whileLeading(d time.Duration) bool {
	if len(ls.Leading()) > 0 {
		return ls.Sleep(d)
	}
	select {
	case <-ls.led:
	case <-ls.Ctx.Done():
	}
	return ls.Ctx.Err() == nil
}

// An Overdue is what the leader finds to be over.
type Overdue struct {
	Sessions []sessions.Expiry
	Times    []lockfsm.TimerID
	Level    byte // of a slot: the feature level to which the cluster has risen, or 0
	// IdleExpected says that sessions without claims expire in the normal course of things, and are not logged.
	IdleExpected bool
}

var nobody sessions.Registry

// findOverdue asks the monitor, and tells how soon it is to look again.
func (g *Group) findOverdue() (due Overdue, next time.Duration) {
	g.Machine.View(func(state lockfsm.View) {
		g.local.Mu.Lock()
		defer g.local.Mu.Unlock()
		now := g.local.Clock.Now()
		registry := state.Registry()
		if now.Add(CheckEvery(g.local.ElectionTimeout, 0)).Before(g.ahead.calm) {
			registry = &nobody // the monitor must still see that this process runs
		}
		due.Sessions = g.monitor.Look(now, registry)
		due.Sessions = slices.DeleteFunc(due.Sessions, func(e sessions.Expiry) bool { return state.Extended(e.Replica) })
		due.Times = g.timers.due(now, limits.MaxBatchCommands)
		next = CheckEvery(g.local.ElectionTimeout, registry.ShortestTTL())
	})
	if f := g.local.hooks.Amend; f != nil {
		due = f(g, due)
	}
	return due, next
}

// Postpone has a time that still runs end after d.
func (g *Group) Postpone(id lockfsm.TimerID, d time.Duration) {
	g.local.Mu.Lock()
	defer g.local.Mu.Unlock()
	g.timers.postpone(id, g.local.Clock.Now().Add(d))
}

// PostponeExpiryLocked gives a process that was found overdue another lease, from now.
// The state machine's lock and Env.Mu are held, so that the monitor's note names the last renewal.
func (g *Group) PostponeExpiryLocked(p *sessions.Process) {
	g.monitor.Renewed(p.Replica, p.Epoch, p.Renewal, g.local.Clock.Now())
}

// CheckEvery is how often the monitor looks if this is the shortest ttl of all sessions,
// 0 for none: each fortieth of its lease, since by so much a lease may be overrun. An
// idle leader wakes for it, so it looks no more often than the shortest ttl that is
// allowed asks for. Nor does it look so seldom that a late look is taken for a stall.
func CheckEvery(election, ttl time.Duration) time.Duration {
	if ttl == 0 {
		return election / 5
	}
	return min(max(sessions.Lease(ttl)/40, election/10), election/5)
}

// expire proposes, once, to end what was found. Each command holds only if the
// renewal it was judged by is still the last, or the time still runs, when it is
// applied, so it does no harm when it comes late, or from a leader that is one no
// more.
func (g *Group) expire(due Overdue) {
	var e wire.Entry
	repeated := g.proposedExpiries // an expiry is proposed at each check until it is committed, and logged once
	g.proposedExpiries = make(map[sessions.Expiry]bool)
	for _, j := range due.Sessions[:min(len(due.Sessions), limits.MaxBatchCommands)] {
		g.proposedExpiries[j] = true
		// A client that has shut down is only forgotten.
		if !repeated[j] && g.HasSessions(j.Replica, j.Epoch) && (!due.IdleExpected || g.HasClaims(j.Replica, j.Epoch)) {
			g.local.Log.Info("session lease expired", "replica", j.Replica, "epoch", j.Epoch, "ttl", j.TTL)
		}
		e.Commands = append(e.Commands, wire.Command{
			Op: wire.Expire, Replica: j.Replica, Epoch: j.Epoch, Renewal: j.Renewal,
			TTL: uint64(j.TTL / time.Millisecond),
		})
	}
	for _, id := range due.Times {
		e.Commands = append(e.Commands, wire.Command{
			Op: wire.FireTimer, Hold: id.Hold, Extras: &wire.Extras{Target: id.Session, Kind: uint8(id.Kind)},
		})
	}
	g.ProposeOnce(max(due.Level, 1), e)
}
