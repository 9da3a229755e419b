// Package replica runs one replica of a cluster. It implements the interfaces of package raft with a data directory, a
// peer transport and the dragonboat Raft library. It does not interpret log entries.
//
// Dragonboat calls a Raft group a shard. In messages, "engine" means dragonboat, whereas raft.Engine is the interface
// to one group.
package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/join"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// A Replica implements raft.Host by running all Raft groups on one dragonboat NodeHost.
//
// A disk failure, an unreadable snapshot or a broken Raft invariant stops the process: dragonboat panics in one of its
// own goroutines, where the panic cannot be recovered. That is intended, since a log cannot be trusted after a failed
// fsync. Dragonboat reports the cause through its logger, which calls OnFatal first. The exception is the disk failure
// of a disposable replica: see diskGuard.
type Replica struct {
	id              uint64
	deployment      raft.Deployment
	events          raft.Events // cleared by Close, once the transport, dragonboat and the workers have stopped
	logger          *slog.Logger
	reporter        *reporter
	electionTimeout time.Duration // also the base of the timeouts for calls without a deadline
	tick            time.Duration
	schedule        *raft.Schedule

	// timeouts holds the adaptive timeouts for a round of handshakes and for reading which replicas were removed.
	timeouts struct{ handshake, readRemovals raft.Timeout }

	forwarder  *forwarder     // sends proposals to the leader, and tracks them until they are applied
	succession succession     // replaces a killed leader
	delays     delayTracker   // the latencies that the replicas report
	catchUp    catchUpCounter // the work of the state machines

	slackFunc func(wakeups int) time.Duration // Config.SchedulingSlack: extra time for timeouts under CPU starvation

	dir       *datadir.Dir
	guard     *diskGuard // nil unless the replica is disposable
	self      peer.Identity
	peers     *peer.Transport
	transport *raftTransport
	registry  *registry
	bootstrap bootstrap
	prober    join.Prober

	voterCache       voterCache
	receivedLiveness atomic.Pointer[livenessReport] // the leader's latest report of which voters it hears from; nil before the first

	shards  []*shard // by group
	host    *dragonboat.NodeHost
	logGrew chan struct{} // signaled when a group's log has grown, so that a snapshot may be due
	volume  volume

	onClose func()         // see Platform.OnClose
	closing chan struct{}  // closed when Close starts
	calls   sync.WaitGroup // calls in progress; see beginCall
	workers sync.WaitGroup // background goroutines

	mu                sync.Mutex
	closed            bool          // Close was called, so beginCall reports false
	running           bool          // startup is complete, so a peer's fatal rejection goes to events.OnFailure
	closeDone         chan struct{} // closed when Close has finished
	closeErr          error
	leaveNoticeEpochs map[uint64]uint64 // by peer, the epoch (count of its boots) at which it last announced a shutdown
	failure           error             // why it is barred from Raft traffic, other than by removal; set once
	removed           bool              // removed from the cluster
	loggedRejections  map[string]bool   // texts of the rejections already logged
}

var _ raft.Host = (*Replica)(nil)

// Open starts the replica that cfg describes, with one state machine for each group. The replica calls machines and ev
// from then on. On failure Open releases everything that it acquired. Its errors match ErrOptions, ErrDirectory,
// ErrMembers, ErrGroups, ErrWiped, raft.ErrRemoved or cfg.RestoreErr, or are network errors.
func Open(cfg Config, machines []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
	processReporters.installLoggers()
	dir, err := datadir.Open(cfg.dirConfig())
	if err != nil {
		return nil, raft.Identity{}, err
	}
	r := newReplica(cfg, dir, machines, ev)
	if err := r.start(cfg); err != nil {
		_ = r.Close()
		return nil, raft.Identity{}, err
	}
	id := raft.Identity{Epoch: r.self.Epoch, DiskID: r.self.DiskID, Initial: !dir.Joined()}
	id.Backup, id.Replaces = dir.Origin()
	return r, id, nil
}

func newReplica(cfg Config, dir *datadir.Dir, machines []raft.StateMachine, ev raft.Events) *Replica {
	r := &Replica{
		id:                cfg.ReplicaID,
		deployment:        cfg.Deployment,
		logger:            cfg.Logger,
		reporter:          &reporter{logger: cfg.Logger, onFatal: cfg.OnFatal},
		events:            ev,
		electionTimeout:   cfg.ElectionTimeout,
		tick:              tickInterval(cfg.ElectionTimeout),
		schedule:          cmp.Or(cfg.Schedule, new(raft.Schedule)),
		dir:               dir,
		prober:            cfg.prober(),
		closing:           make(chan struct{}),
		logGrew:           make(chan struct{}, 1),
		volume:            volume{dir: cfg.Dir},
		closeDone:         make(chan struct{}),
		leaveNoticeEpochs: make(map[uint64]uint64),
		loggedRejections:  make(map[string]bool),
	}
	r.bootstrap = bootstrap{mu: &r.mu, self: &r.self, others: r.otherInitialMembers,
		wait:       peer.AnnounceTime(cfg.ElectionTimeout), // every running peer dials this replica within that time
		sameConfig: make(map[uint64]bool), conflicts: make(map[uint64]bootstrapConflict), changed: make(chan struct{}, 1)}
	r.succession = succession{r: r, notices: make(map[uint64]map[uint64]lossNotice)}
	r.onClose = cfg.OnClose
	if cfg.Deployment == raft.WithDiscover {
		r.guard = &diskGuard{r: r, stopped: make(chan struct{})}
	}
	if cfg.Faults != nil {
		r.bootstrap.wait = cfg.Faults.Shorten(r.bootstrap.wait)
	}
	r.forwarder, r.slackFunc = newForwarder(), cfg.SchedulingSlack
	r.delays.reports, r.delays.changed = make(map[uint64]timedDelays), make(chan struct{}, 1)
	for i := range machines {
		s := &shard{r: r, id: shardIDOf(i)}
		s.leader.Store(&leadership{})
		s.reads = newReadQueue(len(machines), s.readIndex, s.readOverdue)
		s.batcher = proposalBatcher{
			propose: s.proposeBatch, onlyAcquires: cfg.OnlyAcquires, created: time.Now(),
			roundTrip: func() time.Duration { return r.peers.LongestRoundTrip() }, // r.peers is set later
		}
		s.fsm = &fsm{machine: machines[i], reporter: r.reporter, onApplied: s.onApplied, bindDiskIDs: r.bindDiskIDs,
			catchUp: &r.catchUp, guard: r.guard, snapshotIndex: s.SnapshotIndex, growth: logGrowth{snapshotBytes: snapshotBytes(cfg, s.id), snapshotEntries: snapshotEntries(cfg, s.id), wake: r.logGrew}}
		r.shards = append(r.shards, s)
	}
	return r
}

func (r *Replica) Group(i int) raft.Engine { return r.shards[i] }

// PeerStore returns this replica's persistent records of its peers.
func (r *Replica) PeerStore() *peer.Store { return r.registry.store }

// beginCall registers a call into dragonboat, which Close waits for. It reports false if the replica is closed;
// otherwise the caller must call endCall.
func (r *Replica) beginCall() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return false
	}
	r.calls.Add(1)
	return true
}

func (r *Replica) endCall() { r.calls.Done() }

// runDetached runs op, which may wait for the disk, in a goroutine that Close waits for. If ctx ends or the replica
// closes first, runDetached returns an error while op goes on. Call it between beginCall and endCall.
func (r *Replica) runDetached(ctx context.Context, op func() error) error {
	done := make(chan error, 1)
	r.calls.Go(func() { done <- op() })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", raft.ErrOutcomeUnknown, ctx.Err())
	case <-r.closing:
		return raft.ErrClosed
	}
}

// awaitTimer waits for a timer. It reports false if ctx is done or the replica is closing.
func (r *Replica) awaitTimer(ctx context.Context, timer <-chan time.Time) bool {
	select {
	case <-timer:
		return true
	case <-ctx.Done():
	case <-r.closing:
	}
	return false
}

// Connect implements raft.Host.
func (r *Replica) Connect(ctx context.Context, replica uint64) (raft.Stream, error) {
	if !r.beginCall() {
		return nil, raft.ErrClosed
	}
	defer r.endCall()
	if r.transport.raftDisabled.Load() { // set along with r.removed or r.failure
		return nil, errRaftDisabled
	}
	addr := r.registry.Address(replica)
	s, err := r.peers.Stream(ctx, replica, addr)
	if err != nil {
		r.registry.Failed(replica, addr)
		return nil, err
	}
	return s, nil
}

// handleStream passes a stream that a peer opened to the event handler.
func (r *Replica) handleStream(from uint64, s *peer.Stream) {
	if r.events.OnStream != nil && !r.transport.raftDisabled.Load() {
		r.events.OnStream(from, s)
	}
}

// onLogWrite passes the duration of a log write to the event handler.
func (r *Replica) onLogWrite(took time.Duration) {
	if r.events.OnLogWrite != nil {
		r.events.OnLogWrite(took)
	}
}

// onLogSync passes the duration of a log sync to the event handler.
func (r *Replica) onLogSync(took time.Duration) {
	if r.events.OnLogSync != nil {
		r.events.OnLogSync(took)
	}
}

func (r *Replica) Close() error {
	r.mu.Lock()
	first := !r.closed
	r.closed = true
	r.mu.Unlock()
	if first {
		r.closeErr = r.shutdown()
		close(r.closeDone)
	}
	<-r.closeDone
	return r.closeErr
}

// shutdown stops the components in an order in which none waits for the network and none is called after it has
// stopped. The directory is unlocked last, so that no other replica can use it before then.
func (r *Replica) shutdown() error {
	close(r.closing)
	var failures []error
	if r.peers != nil {
		failures = append(failures, r.peers.Close()) // first, since a call may be blocked sending
	}
	r.calls.Wait()
	r.workers.Wait()
	processReporters.remove(r.reporter)
	if r.onClose != nil {
		r.onClose()
	}
	if r.host != nil {
		if r.guard != nil {
			r.guard.release()
		}
		failures = append(failures, catchPanic("close the engine", func() error {
			r.host.Close()
			return nil
		}))
	}
	for _, s := range r.shards {
		s.fsm.shutdown()
	}
	r.mu.Lock()
	rejected := r.failure != nil || r.removed || r.bootstrap.conflictReported
	r.mu.Unlock()
	if rejected && r.peers != nil && len(r.peers.PeerEpochs()) == 0 { // no handshake has succeeded, so no message has passed
		failures = append(failures, r.dir.DiscardFirstBoot())
	}
	r.dir.Release()
	// Dragonboat's global metrics keep the first replica of the process reachable forever. Drop the callbacks, which
	// would also keep the quorumlock.Node that owns this replica, and all its lock state, in memory.
	r.mu.Lock()
	r.events, r.reporter = raft.Events{}, nil
	r.mu.Unlock()
	return errors.Join(failures...)
}
