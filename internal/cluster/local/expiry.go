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

// leaderLoop periodically checks the groups that this replica leads for expired leases and timers, and proposes their
// expiry. One loop serves all groups, so that an idle process wakes once per interval and not once per group.
//
// Leases are renewed per process, and a process is a replica or a remote client. The Replica field of a sessions.Expiry
// holds the number of either.
func (ls *State) leaderLoop() {
	next := CheckInterval(ls.ElectionTimeout, 0)
	for ls.awaitNextCheck(next) {
		next = CheckInterval(ls.ElectionTimeout, 0)
		for _, g := range ls.Leading() {
			g.maybeScanForUpcomingExpiries()
			due, interval := g.findExpired()
			next = min(next, interval)
			if len(due.Sessions)+len(due.Timers) > 0 || due.UpgradeToLevel > 0 {
				ls.goUnlessRunning(&g.expireDone, func() { g.proposeExpiry(due) })
			}
			if f := ls.hooks.OnExpiryCheck; f != nil {
				ls.goUnlessRunning(&g.expiryHookDone, func() { f(g.Index) })
			}
		}
	}
}

// goUnlessRunning calls f in a new goroutine, unless the previous call, tracked by *running, has not returned. The
// leader loop must not block, since sessions.Monitor would conclude from a late check that this process had stalled,
// and would restart every lease.
func (ls *State) goUnlessRunning(running *chan struct{}, f func()) {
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

// awaitNextCheck sleeps for up to d if this replica leads a group, and otherwise until it does. It returns false if the node
// has stopped.
func (ls *State) awaitNextCheck(d time.Duration) bool {
	if len(ls.Leading()) > 0 {
		return ls.Sleep(ls.schedule.Until(d))
	}
	select {
	case <-ls.becameLeader:
	case <-ls.Ctx.Done():
	}
	return ls.Ctx.Err() == nil
}

// Expired lists the leases and timers that the leader has found to be expired in one check. The leader proposes their
// expiry in one Raft entry.
type Expired struct {
	Sessions []sessions.Expiry // one for each process that has sessions whose lease has run out
	Timers   []lockfsm.TimerID // state machine timers that are due
	// UpgradeToLevel, if not 0, makes that entry also raise the group's feature level, which is the version of its log
	// format. It is set only for a Group that serves a slot (a shard of the in-memory fast tier): Hooks.AdjustExpired
	// sets it if the slot's level is below the cluster's.
	UpgradeToLevel byte
	// QuietIfIdle suppresses the "session lease expired" message for a process that neither holds nor waits for a lock.
	// It is set where such sessions expire routinely.
	QuietIfIdle bool
}

var emptyRegistry sessions.Registry

// findExpired returns the group's expired leases and timers, and the delay until the next check.
func (g *Group) findExpired() (due Expired, next time.Duration) {
	g.Machine.View(func(state lockfsm.View) {
		g.local.Mu.Lock()
		defer g.local.Mu.Unlock()
		now := g.local.Clock.Now()
		registry := state.Registry()
		if !g.isScanDueLocked(now, state.CountClients()) {
			registry = &emptyRegistry // skip the scan, but show the monitor that this process is not stalled
		}
		due.Sessions = g.leaseMonitor.Look(now, registry) // returns the expired leases, and records the time of this check
		due.Sessions = g.appendExpiredOwnersLocked(due.Sessions, state.Registry(), now)
		// A session extension is a replicated timer that keeps a process alive without renewals while it runs.
		due.Sessions = slices.DeleteFunc(due.Sessions, func(e sessions.Expiry) bool { return state.HasSessionExtension(e.Replica) })
		due.Timers = g.timers.expired(now, limits.MaxBatchCommands)
		next = CheckInterval(g.local.ElectionTimeout, registry.ShortestTTL())
	})
	if f := g.local.hooks.AdjustExpired; f != nil {
		due = f(g, due)
	}
	return due, next
}

// Postpone resets a running timer to expire after d.
func (g *Group) Postpone(id lockfsm.TimerID, d time.Duration) {
	g.local.Mu.Lock()
	defer g.local.Mu.Unlock()
	g.timers.postpone(id, g.local.Clock.Now().Add(d))
}

// PostponeExpiryLocked restarts the lease of a process whose lease is about to run out. The caller must hold the state
// machine's lock and g.local.Mu, so that the monitor records the latest renewal.
func (g *Group) PostponeExpiryLocked(p *sessions.Process) {
	g.leaseMonitor.Renewed(p.Replica, p.Epoch, p.Renewal, g.local.Clock.Now())
}

// CheckInterval returns the interval between expiry checks. ttl is the shortest TTL of all sessions, and is 0 if there
// is no session.
//
// The leader expires a session after sessions.Lease(ttl), which is 80% of the TTL. It detects an expiry up to one
// interval late. The interval is sessions.Lease(ttl)/40, clamped to between a tenth and a fifth of the election
// timeout. The lower bound limits how often an idle leader wakes, and is short enough for the smallest TTL allowed. The
// upper bound keeps a slightly late check from being mistaken for a stall.
func CheckInterval(electionTimeout, ttl time.Duration) time.Duration {
	if ttl == 0 {
		return electionTimeout / 5
	}
	return min(max(sessions.Lease(ttl)/40, electionTimeout/10), electionTimeout/5)
}

// proposeExpiry proposes the expiry of the given leases and timers, without retrying. When a command is applied, it has
// no effect if the lease has been renewed or the timer has stopped. So a late proposal, or one from a deposed leader,
// is harmless.
func (g *Group) proposeExpiry(due Expired) {
	var e wire.Entry
	alreadyProposed := g.proposedExpiries // an expiry is proposed at each check until it is committed, but reported once
	g.proposedExpiries = make(map[sessions.Expiry]bool)
	for _, expiry := range due.Sessions[:min(len(due.Sessions), limits.MaxBatchCommands)] {
		g.proposedExpiries[expiry] = true
		// A client that has shut down has no sessions, so its removal needs no message.
		if !alreadyProposed[expiry] && g.HasSessions(expiry.Replica, expiry.Epoch) && (!due.QuietIfIdle || g.HoldsOrAwaitsLock(expiry.Replica, expiry.Epoch)) {
			g.local.Log.Info("session lease expired", "replica", expiry.Replica, "epoch", expiry.Epoch, "ttl", expiry.TTL,
				"owner", g.ownerOf(expiry))
		}
		e.Commands = append(e.Commands, wire.Command{
			Op: wire.Expire, Replica: expiry.Replica, Epoch: expiry.Epoch, Renewal: expiry.Renewal,
			TTL: uint64(expiry.TTL / time.Millisecond),
		})
	}
	for _, id := range due.Timers {
		e.Commands = append(e.Commands, wire.Command{
			Op: wire.FireTimer, RequestSeq: id.RequestSeq, Extras: &wire.Extras{Target: id.Session, Kind: uint8(id.Kind)},
		})
	}
	minFormatVersion := max(due.UpgradeToLevel, wire.OldestVersion) // OldestVersion never raises the feature level
	g.ProposeAtVersion(minFormatVersion, e)
}

// ownerOf names the process whose lease has expired, by the owner of one of its expired sessions. That is its host and
// process ID, unless the program has chosen another name.
func (g *Group) ownerOf(expiry sessions.Expiry) (owner string) {
	g.Machine.View(func(state lockfsm.View) {
		if p := state.Registry().Process(expiry.Replica, expiry.Epoch); p != nil {
			for s := range p.Sessions() {
				if s.TTL <= expiry.TTL {
					owner = s.Owner
					return
				}
			}
		}
	})
	return owner
}
