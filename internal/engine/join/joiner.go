package join

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// A Config describes a process with an empty directory. Fields without a comment are those of replica.Config.
type Config struct {
	Prober // without Transport and BootstrapID

	Dir             string
	Join            bool // forbids a bootstrap
	BackupChecksum  string
	RestoreErr      error
	ElectionTimeout time.Duration
	Logger          *slog.Logger

	Bind            func() (net.Listener, error)
	Network         peer.Network
	Auth            peer.Auth
	SchedulingSlack func(wakeups int) time.Duration
}

// A Result tells how the replica must start.
type Result struct {
	ReplicaID uint64
	Members   map[uint64]string // the initial members; nil if a running cluster has admitted the replica
	Contacts  map[uint64]string // the replicas of that cluster that responded
}

// A Joiner obtains a replica ID for an empty data directory. Its progress survives a restart.
type Joiner struct {
	cfg Config
	dir *datadir.Dir

	mu                  sync.Mutex
	proposedBootstrapID string // digest of the would-be initial members in the last round

	listeningSince time.Time

	// allEmptySince is when the Joiner first found an empty directory at every address. It is reset when the directory
	// at any address changes, and is zero while any address prevents the bootstrap.
	allEmptySince time.Time

	dialedByCluster atomic.Bool // a replica of a running cluster has dialed this address
}

// New locks cfg.Dir, which must not be bootstrapped, and starts to listen. The caller must call Close.
func New(cfg Config) (*Joiner, error) {
	if cfg.RestoreErr != nil && !errors.Is(cfg.RestoreErr, fs.ErrNotExist) { // joining needs no backup
		return nil, cfg.RestoreErr
	}
	dir, err := datadir.OpenUnused(datadir.Config{Deployment: raft.WithPeers, Dir: cfg.Dir})
	if err != nil {
		return nil, err
	}
	listener, err := cfg.Bind()
	if err != nil {
		dir.Release()
		return nil, err
	}
	if err := dir.StartDiscovery(cfg.Cluster, cfg.Address); err != nil {
		_ = listener.Close()
		dir.Release()
		return nil, err
	}
	j := &Joiner{cfg: cfg, dir: dir, listeningSince: time.Now()}
	j.cfg.Transport = peer.New(peer.Config{
		Self:     peer.Identity{Cluster: cfg.Cluster, Address: cfg.Address, ElectionTimeout: cfg.ElectionTimeout},
		Listener: listener, Network: cfg.Network, Auth: cfg.Auth,
		HandleQuery:        j.handleDiscovery,
		OnMemberExpected:   func() { j.dialedByCluster.Store(true) },
		Logger:             cfg.Logger,
		CPUStarvationSlack: cfg.SchedulingSlack,
	})
	return j, nil
}

// Close closes the listener and unlocks the directory. It is idempotent.
func (j *Joiner) Close() error {
	defer j.dir.Release()
	return j.cfg.Transport.Close()
}

// handleDiscovery responds to a peer's probe.
func (j *Joiner) handleDiscovery(peer.Query) peer.QueryResponse {
	j.mu.Lock()
	defer j.mu.Unlock()
	state := j.dir.Discovery()
	resp := j.cfg.Response(state.DiskID)
	resp.Backup, resp.ProposedBootstrap, resp.JoinOnly = j.cfg.BackupChecksum, j.proposedBootstrapID, j.cfg.Join
	if resp.SawCluster = state.ClusterMayExist; len(state.InitialMembers) > 0 {
		resp.ConfirmedBootstrap = state.BootstrapID
	}
	return resp
}

// Run blocks until the directory has a replica ID. After each round that makes no progress it calls onWait with the reason.
func (j *Joiner) Run(ctx context.Context, onWait func(raft.Wait)) (Result, error) {
	delay := min(max(j.cfg.ElectionTimeout/4, 50*time.Millisecond), time.Second)
	var results []probeResult
	for j.dir.Discovery().Replica == 0 {
		results = j.cfg.probePeers(ctx)
		if err := ctx.Err(); err != nil {
			return Result{}, err
		}
		wait, err := j.advance(ctx, results)
		if err != nil {
			return Result{}, err
		}
		if wait.Reason == "" {
			continue
		}
		onWait(wait)
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
	}
	state := j.dir.Discovery()
	if len(state.InitialMembers) == 0 {
		return Result{ReplicaID: state.Replica, Contacts: replicaAddresses(results, state.BootstrapID)}, nil
	}
	members := make(map[uint64]string)
	for i, member := range state.InitialMembers {
		members[uint64(i+1)] = member.Address
	}
	return Result{ReplicaID: state.Replica, Members: members}, nil
}

// advance takes the next step that a round of probe results allows. If there is none, it returns the reason to wait.
func (j *Joiner) advance(ctx context.Context, results []probeResult) (raft.Wait, error) {
	state := j.dir.Discovery()
	switch {
	case len(state.InitialMembers) > 0 && slices.ContainsFunc(results, func(probe probeResult) bool { return probe.isReplica() && probe.BootstrapID == state.BootstrapID }):
		return raft.Wait{}, j.assignInitialID()
	case state.ClusterMayExist:
		return j.requestJoin(ctx, results)
	case slices.ContainsFunc(results, func(probe probeResult) bool { return probe.isReplica() || probe.err == nil && probe.SawCluster }):
		state.ClusterMayExist = true
		return raft.Wait{}, j.dir.SetDiscovery(state)
	}
	return j.tryBootstrap(results)
}
