package local

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Group is one Raft group with its state. It extends the holder's side of the group.
type Group struct {
	*session.Group

	local          *State
	changes        changes // for those who watch
	grants, queued uint64  // effects since this replica started; guarded by the state machine's lock

	// Env.Mu guards these, and is taken after the state machine's lock.
	monitor sessions.Monitor
	timers  timers
	ahead   lookAhead

	// Of leaderLoop alone: closed when the last call of each kind has returned.
	expiring, hooking chan struct{}

	proposedExpiries map[sessions.Expiry]bool // of the last call of expire, which does not run concurrently
}

func newLocalGroup(ls *State, own *session.Group) *Group {
	g := &Group{Group: own, local: ls, monitor: sessions.Monitor{Stall: ls.ElectionTimeout / 2}}
	g.changes.bell, g.changes.kept = &ls.Changed, keeps(len(ls.Manager.Groups()))
	g.Machine.OnApply(g.applyEffects)
	g.Machine.OnRestore(g.reconcile)
	return g
}

// RaftLog returns the log of the group.
func (g *Group) RaftLog() raft.Log { return g.local.logs.Log(g.Index) }

// readRoundTrips is how many round trips a follower's read takes at most: two of its own, after two of the read before it.
const readRoundTrips = 4

// RetryRead asks the group for something that changes nothing. A try whose answer was
// lost is repeated: reads can get lost without a word.
func (g *Group) RetryRead(ctx context.Context, question func(context.Context) error) error {
	ls, begun := g.local, g.local.Age()
	timeout := raft.Timeout{MaxFactor: 32} // it grows, since the round trip may be unknown
	for retry := backoff.Default(); ; {
		if err := ls.Err(); err != nil {
			return err
		}
		attempt := timeout.Begin(ls.ElectionTimeout/4 + readRoundTrips*ls.RoundTrip(g.Index))
		try, cancel := ls.Clock.WithTimeout(ctx, attempt.Limit+ls.Scheduling.Slack(raft.ReadWaits))
		err := question(try)
		if try.Err() != nil {
			attempt.Expire()
		}
		cancel()
		if err == nil {
			return nil
		}
		ls.Sleep(retry.Next(), ctx.Done())
		switch {
		case ctx.Err() == nil:
		case ls.Age()-begun >= ls.ElectionTimeout:
			return errs.WithContext(ls.NoQuorum(), ctx.Err())
		default:
			return g.NoAnswer(ctx.Err())
		}
	}
}

// OnLeader notes who leads, and reports whether that is news.
func (g *Group) OnLeader(replica, term uint64) bool {
	ls := g.local
	ls.Mu.Lock()
	defer ls.Mu.Unlock()
	if !g.SetLeaderLocked(replica, term) {
		return false
	}
	if replica != 0 {
		ls.Manager.SetOutage(nil)
	}
	for _, o := range ls.observers {
		o.LeaderChanged(g.Index)
	}
	if g.leadsLocked() {
		g.monitor.Lead(ls.Clock.Now())
		g.ahead = lookAhead{}
		proc.Signal(ls.led)
	} else {
		g.monitor.Follow()
	}
	return true
}

// leadsLocked reports whether this replica leads the group. Env.Mu is held.
func (g *Group) leadsLocked() bool {
	leader, _ := g.LeaderLocked()
	return leader != 0 && leader == g.local.ReplicaID()
}

// RenewedAtLocked returns when this replica applied the last renewal of a process. Env.Mu is held.
func (g *Group) RenewedAtLocked(replica, epoch uint64) (time.Time, bool) {
	return g.monitor.RenewedAt(replica, epoch)
}

// HasSessions reports whether a process has open sessions.
func (g *Group) HasSessions(replica, epoch uint64) (has bool) {
	g.Machine.View(func(state lockfsm.View) {
		p := state.Registry().Process(replica, epoch)
		has = p != nil && p.Len() > 0
	})
	return has
}

// HasClaims reports whether a process holds or waits for a lock.
func (g *Group) HasClaims(replica, epoch uint64) (has bool) {
	g.Machine.View(func(state lockfsm.View) {
		if p := state.Registry().Process(replica, epoch); p != nil {
			for s := range p.Sessions() {
				holds, waits := state.Counts(s.ID)
				has = has || holds+waits > 0
			}
		}
	})
	return has
}

// Client returns the client that the group knows by a key, or the zero ID.
func (g *Group) Client(key [16]byte) (id sessions.ID) {
	g.Machine.View(func(state lockfsm.View) { id = state.Client(key) })
	return id
}
