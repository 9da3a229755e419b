package local

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/sessions"
)

// A Group is one Raft group and its state. It extends the session manager's Group with what only a process that runs
// the log needs: lease monitoring, timers and watches.
type Group struct {
	*session.Group

	local          *State
	changes        changeLog // recent changes, for watchers
	grants, queued uint64    // grants and enqueued requests since startup; guarded by the state machine's lock

	// local.Mu guards these fields. It is acquired after the state machine's lock.
	leaseMonitor    sessions.Monitor
	timers          timerQueue
	slotGrants      [shard.Slots]slotGrant // for the slots whose lock is in this group
	expiryLookahead expiryLookahead        // caches a time before which no lease expires
	lastExpiryScan  time.Time              // see scanPause

	// These are closed when the latest call of proposeExpiry or Hooks.OnExpiryCheck has returned. Only leaderLoop uses
	// them.
	expireDone, expiryHookDone chan struct{}

	proposedExpiries map[sessions.Expiry]bool // from the last call of proposeExpiry, which never runs concurrently
}

func newLocalGroup(ls *State, sg *session.Group) *Group {
	maxCheckGap := ls.ElectionTimeout / 2 // a longer gap between expiry checks means a stall, and restarts all leases
	g := &Group{Group: sg, local: ls, leaseMonitor: sessions.Monitor{Stall: maxCheckGap}}
	g.changes.shareAmong(len(ls.Manager.Groups()))
	g.Machine.OnApply(g.applyEffects)
	g.Machine.OnRestore(g.resyncAfterSnapshot)
	return g
}

// RaftLog returns the log of the group.
func (g *Group) RaftLog() raft.Log { return g.local.logs.Log(g.Index) }

// readRoundTrips bounds the round trips of a follower's read: two while it waits for a read that is already in flight,
// then two of its own.
const readRoundTrips = 4

// RetryRead calls read, which must have no side effects, until it succeeds, ctx is done or the node stops. Each attempt
// has a timeout, since a read can be dropped silently. Scheduling.Slack extends that timeout while this process is
// starved of CPU.
func (g *Group) RetryRead(ctx context.Context, read func(context.Context) error) error {
	localState, start := g.local, g.local.Uptime()
	timeout := raft.Timeout{MaxFactor: 32} // grows with each expiry, since the round-trip time may be unknown
	for retry := backoff.Default(); ; {
		if err := localState.Err(); err != nil {
			return err
		}
		attempt := timeout.Begin(localState.ElectionTimeout/4 + readRoundTrips*localState.RoundTrip(g.Index))
		attemptCtx, cancel := localState.Clock.WithTimeout(ctx, attempt.TimeLimit+localState.Scheduling.Slack(raft.GoroutineWakeupsPerRead))
		err := raft.ErrDropped
		if g.RaftLog() != nil {
			err = read(attemptCtx)
		}
		// An expiry without contact says nothing about the round trip. A long attempt would outlast the end of the outage.
		if attemptCtx.Err() != nil && localState.InContact(g.Index) {
			attempt.RecordTimeout()
		}
		cancel()
		if err == nil {
			return nil
		}
		localState.Sleep(retry.Next(), ctx.Done())
		switch {
		case ctx.Err() == nil:
		case localState.Uptime()-start >= localState.ElectionTimeout:
			return errs.WithContext(localState.NoQuorum(), ctx.Err())
		default:
			return g.NoResponseError(ctx.Err())
		}
	}
}

// OnLeader records the group's leader and term, and reports whether they have changed.
func (g *Group) OnLeader(replica, term uint64) bool {
	localState := g.local
	localState.Mu.Lock()
	defer localState.Mu.Unlock()
	if !g.SetLeaderLocked(replica, term) {
		return false
	}
	if replica != 0 {
		_ = localState.Manager.SetOutage(nil) // there is a leader, so clear any recorded loss of quorum
	}
	for _, o := range localState.observers {
		o.LeaderChanged(g.Index)
	}
	if g.isLeaderLocked() {
		g.leaseMonitor.Lead(localState.Clock.Now())
		g.expiryLookahead = expiryLookahead{}
		proc.Signal(localState.becameLeader)
	} else {
		g.leaseMonitor.Follow()
	}
	return true
}

// isLeaderLocked reports whether this replica leads the group. The caller must hold g.local.Mu.
func (g *Group) isLeaderLocked() bool {
	leader, _ := g.LeaderLocked()
	return leader != 0 && leader == g.local.ReplicaID()
}

// RenewedAtLocked returns when this replica applied the last lease renewal of a process, which is identified by its
// replica ID and epoch (start count). The caller must hold g.local.Mu.
func (g *Group) RenewedAtLocked(replica, epoch uint64) (time.Time, bool) {
	return g.leaseMonitor.RenewedAt(replica, epoch)
}

// HasSessions reports whether a process has open sessions.
func (g *Group) HasSessions(replica, epoch uint64) (has bool) {
	g.Machine.View(func(state lockfsm.View) {
		p := state.Registry().Process(replica, epoch)
		has = p != nil && p.Len() > 0
	})
	return has
}

// HoldsOrAwaitsLock reports whether a process holds or waits for a lock.
func (g *Group) HoldsOrAwaitsLock(replica, epoch uint64) (has bool) {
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

// Client identifies the remote client that registered with the given key, or returns the zero ID. Clients and replicas
// are numbered in one space, so id.Replica is the client's number. Only that field and Epoch are set.
func (g *Group) Client(key [16]byte) (id sessions.ID) {
	g.Machine.View(func(state lockfsm.View) { id = state.Client(key) })
	return id
}

// CountClients returns the number of clients that the group knows.
func (g *Group) CountClients() (n int) {
	g.Machine.View(func(state lockfsm.View) { n = state.CountClients() })
	return n
}
