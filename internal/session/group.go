package session

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/pkg/pipeline"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/machine"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A Group is this process's view of one Raft group: its sessions in the group, and the commands on their way to the
// log. A lock name always belongs to the same group, so its fencing tokens only grow.
type Group struct {
	Index int // position among the manager's groups
	// Machine is the group's state machine. In a client (a process without a replica) it is almost empty: it holds the
	// feature level and, while the client resynchronizes, a snapshot.
	Machine *machine.Machine

	manager          *Manager
	registered       chan struct{} // closed once the Boot entry of this incarnation (run of the process) is applied
	ready            chan struct{} // closed once this process may send requests
	nextEarlyRenewal atomic.Int64  // the uptime before which RenewEarly does nothing
	lastContact      atomic.Int64  // see recordContact

	// Manager.Mu guards the fields below. It is acquired after the state machine's lock.
	leader, term           uint64
	nextLeaderDue          time.Duration   // the uptime until which a handover may explain that there is no leader
	attemptCtx             context.Context // bounds the current attempts to propose, if any; canceled when the leader or connection changes
	cancelAttempts         context.CancelFunc
	calls                  callTable
	proposer               proposer
	sessions               map[uint64]*groupSession // this process's sessions, by sequence number
	lastBatchSize          int                      // number of commands in the latest batch
	senders                int                      // number of sender goroutines assigned to the group
	window                 pipeline.Window          // admits further batches on a long path
	inline                 inlineBatch              // the batch that was sent on a caller's goroutine instead of a sender goroutine
	renewals               renewalTracker
	pendingRenewal         <-chan struct{} // closed when the renewal in flight is acknowledged; nil if there is none
	previousSessionsLoaded bool            // the sessions of the previous incarnation have been loaded
}

func newGroup(m *Manager, index int) *Group {
	g := &Group{
		manager:    m,
		Index:      index,
		Machine:    m.newMachine(m.MaxLevel),
		registered: make(chan struct{}),
		ready:      make(chan struct{}),
		sessions:   make(map[uint64]*groupSession),
	}
	g.proposer.init(g.maybeStartSenderLocked, g.isAbandonedLocked)
	g.proposer.onAck = g.batchAckedLocked
	return g
}

// LeaderLocked returns the leader and term last passed to SetLeaderLocked.
func (g *Group) LeaderLocked() (replica, term uint64) { return g.leader, g.term }

// SetLeaderLocked records the leader and term, and reports whether they changed. Proposals that await the previous
// leader are retried immediately.
func (g *Group) SetLeaderLocked(replica, term uint64) bool {
	if replica == g.leader && term == g.term {
		return false
	}
	g.manager.stats.recordLeader(g.leader, replica)
	if g.leader != 0 {
		g.nextLeaderDue = g.manager.Uptime() + g.manager.handoverTime
	}
	g.leader = replica
	g.term = term
	if replica != 0 {
		g.resendLocked()
	}
	return true
}

// IsReady reports whether this process may send requests to the group.
func (g *Group) IsReady() bool { return proc.IsClosed(g.ready) }

// Boot proposes the entry that registers this incarnation, until it is applied or the node closes. The entry's version
// raises the group to the floor level, so a process that is ready need not ask for any level up to that.
func (g *Group) Boot(commands []wire.Command) {
	_ = g.proposeUntilApplied(g.registered, g.manager.sending.nonBatchBackoff, g.manager.Load.batchPatience, func(attempt context.Context) {
		g.manager.backend.Propose(attempt, g.Index, g.manager.encode(g.manager.FloorLevel, wire.Entry{Commands: commands}))
	})
}

// BootWithTokenFloor is like Boot, but also raises the fencing token counter to floor before the group becomes ready.
func (g *Group) BootWithTokenFloor(floor fencing.Token) {
	g.manager.Mu.Lock()
	b := g.proposer.singleBatch(wire.Command{Op: wire.AdvanceTokens, Extras: &wire.Extras{Token: floor}})
	g.recordBatchLocked(b)
	g.manager.Mu.Unlock()
	g.Boot([]wire.Command{{Op: wire.Boot}})
	_ = g.proposeBatchUntilApplied(b)
}

// ProposeAtVersion makes one attempt to append an entry of this process, encoded in at least the given format version.
// The attempt ends when the leader changes.
func (g *Group) ProposeAtVersion(version byte, e wire.Entry) {
	g.ProposeEncoded(g.manager.encode(version, e))
}

// ProposeCommands is like ProposeAtVersion, for commands that are not part of a batch.
func (g *Group) ProposeCommands(commands ...wire.Command) {
	g.ProposeAtVersion(wire.OldestVersion, wire.Entry{Commands: commands})
}

// ProposeEncoded is like ProposeAtVersion, for an entry that is already encoded, such as one from another process.
func (g *Group) ProposeEncoded(entry []byte) {
	g.manager.backend.Propose(g.attemptContext(), g.Index, entry)
}

// FeatureLevel returns the group's feature level (the version of the log format that its replicas have agreed on), as
// far as this replica has applied the log.
func (g *Group) FeatureLevel() (level byte) {
	g.Machine.View(func(state lockfsm.View) { level = state.FeatureLevel() })
	return level
}

// Barrier waits until the local replica, or the replica that a client is connected to, has applied everything that was
// committed in the group before the call.
func (g *Group) Barrier(ctx context.Context) error { return g.manager.backend.Barrier(ctx, g.Index) }

// attemptContext returns a context that is canceled when the leader or the connection changes.
func (g *Group) attemptContext() context.Context {
	g.manager.Mu.Lock()
	defer g.manager.Mu.Unlock()
	if g.attemptCtx == nil {
		g.attemptCtx, g.cancelAttempts = context.WithCancel(g.manager.Ctx)
	}
	return g.attemptCtx
}

func (g *Group) markRegisteredLocked() {
	g.recordContact()
	if !proc.IsClosed(g.registered) {
		close(g.registered)
	}
	g.maybeMarkReadyLocked()
}

// maybeMarkReadyLocked marks the group ready once this incarnation is registered, the batch of BootWithTokenFloor is
// applied, and any backup is fully restored.
func (g *Group) maybeMarkReadyLocked() {
	if proc.IsClosed(g.registered) && !proc.IsClosed(g.ready) && len(g.proposer.inFlight) == 0 && !g.RestoringLocked() {
		close(g.ready)
		g.maybeStartSenderLocked()
		if f := g.manager.cfg.OnReady; f != nil && g.manager.IsReady() {
			f(g.manager.self)
		}
	}
}

// RestoringLocked reports whether the group still waits for parts of the backup that the cluster is bootstrapped from.
// The caller must hold the state machine's lock; Manager.Mu is not required.
func (g *Group) RestoringLocked() bool {
	backup := g.Machine.ViewLocked().Origin() // the backup's checksum, and how many of its parts are restored
	return g.manager.backupSum != "" && (backup.Checksum != g.manager.backupSum || backup.PartsDone < backup.PartsTotal)
}

// handleRestoredLocked handles the result of restoring one part of a backup. It fails the manager if the cluster was
// bootstrapped without this replica's backup.
func (g *Group) handleRestoredLocked(e *lockfsm.Effect) {
	if e.Cause != lockfsm.NoCause && g.manager.backupSum != "" && g.Machine.ViewLocked().Origin().Checksum != g.manager.backupSum {
		g.manager.FailLocked(fmt.Errorf("%w: this cluster was bootstrapped without backup %.8s", errs.ErrBackup, g.manager.backupSum))
		return
	}
	g.maybeMarkReadyLocked()
}
