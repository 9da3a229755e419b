// Package replica runs one replica of a cluster: it has its directory, its transport and
// dragonboat behind the interfaces of package raft. It knows nothing of what the entries mean.
package replica

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// A Replica runs the engines of all groups over dragonboat.
//
// A failing disk, a snapshot that cannot be read and a broken invariant of Raft
// stop the process: the engine panics in a goroutine of its own, where nobody
// can recover. That is by design, as with any log that cannot be trusted after
// a failed fsync. OnFatal has the last word, as the engine says why through its
// logger.
type Replica struct {
	id              uint64
	logger          *slog.Logger
	reporter        *reporter
	electionTimeout time.Duration // what a call without a deadline gets
	tick            time.Duration
	bootstrapWait   time.Duration // how long a bootstrap waits for missing initial members

	timeouts struct{ handshake, readRemovals raft.Timeout }

	forwarder     *forwarder
	delays        delayTracker
	metadataProbe lockProbe
	repeater      heartbeatRepeater

	slackFunc func(waits int) time.Duration // Config.Allowance

	dir       *directory
	self      peer.Identity
	peers     *peer.Transport
	transport *raftTransport
	registry  *registry

	voterCache   voterCache
	leaderReport atomic.Pointer[livenessReport] // by the leader; nil if there was none

	shards  []*shard // by group
	host    *dragonboat.NodeHost
	logGrew chan struct{} // has a token when the log of a group is to be measured

	onClose func()        // see Platform.OnClose
	closing chan struct{} // closed when close begins
	calls   sync.WaitGroup
	workers sync.WaitGroup // the goroutines that follow the membership

	mu               sync.Mutex
	events           raft.Events
	closed           bool // no further calls
	running          bool // refusals are reported
	closeDone        chan struct{}
	closeErr         error
	leftEpochs       map[uint64]uint64 // replicas that said goodbye, and in which epoch
	bootstrap        bootstrapState
	startRejected    bool // a peer has refused its start
	wiped            bool
	failure          error // why it is isolated by its log
	removed          bool
	loggedRejections map[string]bool // refusals that were logged
}

var _ raft.Host = (*Replica)(nil)

// Open starts the replica that cfg describes, which calls m, one for each group, and ev from
// now on. What it opened is closed again when it fails. Errors match ErrOptions, ErrDirectory,
// ErrMembers, ErrGroups, ErrWiped, ErrRemoved or cfg.RestoreErr, or are the network's.
func Open(cfg Config, m []raft.StateMachine, ev raft.Events) (raft.Host, raft.Identity, error) {
	process.installLoggers()
	dir, err := openDirectory(cfg)
	if err != nil {
		return nil, raft.Identity{}, err
	}
	r := newReplica(cfg, dir, m, ev)
	if err := r.start(cfg); err != nil {
		_ = r.Close()
		return nil, raft.Identity{}, err
	}
	id := raft.Identity{Epoch: r.self.Epoch, Storage: r.self.Storage, Backup: dir.marker.Backup,
		Initial: !dir.marker.Joined, Replaces: dir.matchingDiscovery().Replaces}
	if r.self.Founding != "" {
		id.MinLevel = min(discoveryLevel, cfg.Level)
	}
	return r, id, nil
}

// discoveryLevel is the feature level of the first version that bootstraps from a list of addresses.
const discoveryLevel = 10

func newReplica(cfg Config, dir *directory, m []raft.StateMachine, ev raft.Events) *Replica {
	r := &Replica{
		id:               cfg.ReplicaID,
		logger:           cfg.Logger,
		reporter:         &reporter{logger: cfg.Logger, onFatal: cfg.OnFatal},
		events:           ev,
		electionTimeout:  cfg.ElectionTimeout,
		tick:             tickOf(cfg.ElectionTimeout),
		bootstrapWait:    peer.MeetTime(cfg.ElectionTimeout),
		dir:              dir,
		closing:          make(chan struct{}),
		logGrew:          make(chan struct{}, 1),
		closeDone:        make(chan struct{}),
		leftEpochs:       make(map[uint64]uint64),
		bootstrap:        newBootstrapState(),
		loggedRejections: make(map[string]bool),
	}
	r.onClose = cfg.OnClose
	if cfg.Faults != nil {
		r.bootstrapWait = cfg.Faults.Shorten(r.bootstrapWait)
	}
	r.forwarder, r.slackFunc = newForwarder(), cfg.Allowance
	r.repeater.r = r
	r.delays.reports, r.delays.changed = make(map[uint64]timedDelays), make(chan struct{}, 1)
	for i := range m {
		s := &shard{r: r, id: shardOf(i), leaderChanged: make(chan struct{})}
		s.leader.Store(&leadership{})
		s.reads = newReadQueue(len(m), s.readIndex, s.readOverdue)
		s.batcher.propose, s.batcher.isPaced = s.proposeBatch, cfg.Paced
		s.fsm = &fsm{machine: m[i], reporter: r.reporter, onCommitted: s.batcher.onCommitted, onApplied: r.forwarder.notifyApplied, bindIDs: r.bindIDs,
			snapshotIndex: s.Snapshotted, growth: logGrowth{snapshotBytes: snapshotBytes(cfg, s.id), snapshotEntries: snapshotEntries(cfg, s.id), wake: r.logGrew}}
		r.shards = append(r.shards, s)
	}
	return r
}

func (r *Replica) Group(i int) raft.Engine { return r.shards[i] }

// RoundTrip implements raft.Host.
func (r *Replica) RoundTrip(group int) time.Duration { return r.shards[group].roundTrip() }

// Book is what this replica knows of the others.
func (r *Replica) Book() *peer.Book { return r.registry.store }

// Refusals is how many different refusals of peers were heard.
func (r *Replica) Refusals() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.loggedRejections)
}

// beginCall lets a call of the engine in, unless the replica is closed. leave must
// follow.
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

// Connect makes a stream to another replica.
func (r *Replica) Connect(ctx context.Context, replica uint64) (raft.Stream, error) {
	if !r.beginCall() {
		return nil, raft.ErrClosed
	}
	defer r.endCall()
	if r.transport.isolated.Load() {
		return nil, errIsolated
	}
	addr := r.registry.Address(replica)
	s, err := r.peers.Stream(ctx, replica, addr)
	if err != nil {
		r.registry.Failed(replica, addr)
		return nil, err
	}
	return s, nil
}

// handleStream passes on a stream that another replica has made.
func (r *Replica) handleStream(from uint64, s *peer.Stream) {
	r.mu.Lock()
	f := r.events.Connected
	r.mu.Unlock()
	if f != nil && !r.transport.isolated.Load() {
		f(from, s)
	}
}

// onLogSync passes on how long a write to the log took.
func (r *Replica) onLogSync(took time.Duration) {
	r.mu.Lock()
	notify := r.events.Synced
	r.mu.Unlock()
	if notify != nil {
		notify(took)
	}
}

func (r *Replica) Unreachable() map[uint64]error { return r.peers.Unreachable() }

// Warnings implements raft.Host.
func (r *Replica) Warnings() []string {
	return append(r.peers.Foreign(), r.transport.snapshots.describe(r.id, r.electionTimeout)...)
}

func (r *Replica) Levels() map[uint64]byte { return r.peers.Levels() }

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

// shutdown closes in such an order that nothing waits for the network and
// nothing is called that is gone. The directory comes last: until then nobody
// else may have it.
func (r *Replica) shutdown() error {
	close(r.closing)
	var failures []error
	if r.peers != nil {
		failures = append(failures, r.peers.Close()) // a call may be sending
	}
	r.calls.Wait()
	r.workers.Wait()
	process.remove(r.reporter)
	if r.onClose != nil {
		r.onClose()
	}
	if r.host != nil {
		failures = append(failures, catchPanic("close the engine", func() error {
			r.host.Close()
			return nil
		}))
	}
	for _, s := range r.shards {
		s.fsm.shutdown()
	}
	if r.shouldDiscardDirectory() {
		failures = append(failures, r.dir.discardRejected())
	}
	r.dir.release()
	// The engine's metrics, which are global, keep the first replica of a
	// process for good: it must not keep the node and its locks.
	r.mu.Lock()
	r.events, r.reporter = raft.Events{}, nil
	r.mu.Unlock()
	return errors.Join(failures...)
}
