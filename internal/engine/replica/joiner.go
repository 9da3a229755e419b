package replica

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// A Joiner obtains a replica ID for an empty data directory. It probes the addresses in cfg.Peers (the user's
// Options.Peers) until it can bootstrap a new cluster with them or is admitted to their cluster. docs/design/healing.md
// explains why this is safe.
//
// This procedure is called discovery. Its progress is stored in the directory (dir.discovery), so that it survives a
// restart.
type Joiner struct {
	cfg   Config
	dir   *datadir.Dir
	peers *peer.Transport

	mu                  sync.Mutex
	proposedBootstrapID string // digest of the would-be initial members in the last round

	listeningSince time.Time // when the Joiner started to listen

	// allEmptySince is when the Joiner first found an empty directory at every address. It is reset when the directory
	// at any address changes, and is zero while any address prevents the bootstrap.
	allEmptySince time.Time

	dialedByCluster atomic.Bool // a replica of a running cluster has dialed this address
}

// NewJoiner locks cfg.Dir, which must not hold a replica that has participated, and listens at cfg.Listen. The caller
// must call Close.
func NewJoiner(cfg Config) (*Joiner, error) {
	if cfg.RestoreErr != nil && !errors.Is(cfg.RestoreErr, fs.ErrNotExist) { // joining needs no backup
		return nil, cfg.RestoreErr
	}
	dir, err := datadir.OpenUnused(cfg.dirConfig())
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
	j.peers = peer.New(peer.Config{
		Self:     peer.Identity{Cluster: cfg.Cluster, Address: cfg.Address, ElectionTimeout: cfg.ElectionTimeout},
		Listener: listener, Network: cfg.Network(), TLS: cfg.Certificates,
		HandleQuery:        j.handleDiscovery,
		OnMemberExpected:   func() { j.dialedByCluster.Store(true) }, // the dialer expected one of its members here
		Logger:             cfg.Logger,
		CPUStarvationSlack: cfg.SchedulingSlack, // extends timeouts under CPU starvation
	})
	return j, nil
}

// Close closes the listener and unlocks the directory. It is idempotent.
func (j *Joiner) Close() error {
	defer j.dir.Release()
	return j.peers.Close()
}

// handleDiscovery responds to a peer's probe. A bootstrap has two phases, so the response has two bootstrap IDs: the
// one that this Joiner proposes, and the one that it has durably confirmed.
func (j *Joiner) handleDiscovery(peer.Query) peer.QueryResponse {
	j.mu.Lock()
	defer j.mu.Unlock()
	state := j.dir.Discovery()
	resp := j.cfg.discoveryResponse(state.DiskID)
	resp.Backup, resp.ProposedBootstrap, resp.JoinOnly = j.cfg.BackupChecksum, j.proposedBootstrapID, j.cfg.Join
	if resp.SawCluster = state.ClusterMayExist; len(state.InitialMembers) > 0 {
		resp.ConfirmedBootstrap = state.BootstrapID
	}
	return resp
}

// Run blocks until the directory has a replica ID, and returns the configuration for Open. After each round that makes
// no progress it calls onWait with the reason.
func (j *Joiner) Run(ctx context.Context, onWait func(raft.Wait)) (Config, error) {
	delay := min(max(j.cfg.ElectionTimeout/4, 50*time.Millisecond), time.Second)
	var results []probeResult
	for j.dir.Discovery().Replica == 0 {
		results = probePeers(ctx, j.peers, &j.cfg)
		if err := ctx.Err(); err != nil {
			return Config{}, err
		}
		wait, err := j.advance(ctx, results)
		if err != nil {
			return Config{}, err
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
	return j.config(results), nil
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

// config returns the configuration for the replica's first start.
func (j *Joiner) config(results []probeResult) Config {
	cfg, state := j.cfg, j.dir.Discovery()
	cfg.ReplicaID = state.Replica
	if len(state.InitialMembers) > 0 {
		cfg.Join, cfg.Members = false, make(map[uint64]string)
		for i, other := range state.InitialMembers {
			cfg.Members[uint64(i+1)] = other.Address
		}
		return cfg
	}
	// A joining replica gets its state from the cluster, so the backup's path and checksum are cleared.
	cfg.Join, cfg.Restore, cfg.BackupChecksum, cfg.RestoreErr = true, "", "", nil
	cfg.Contacts = replicaAddresses(results, state.BootstrapID)
	return cfg
}

// A probeResult describes the process at one of the addresses in Options.Peers.
type probeResult struct {
	peer.QueryResponse
	address string // as spelled in Options.Peers
	err     error  // why the probe failed; the other fields except address are then zero
}

func (p probeResult) isReplica() bool { return p.Replica != 0 }
func (p probeResult) canAdmit() bool  { return p.AcceptsJoins && p.HasQuorum }

// probePeers concurrently probes all addresses in cfg.Peers except this process's own, and returns the results in list
// order. Once a member that can admit new replicas has responded, it waits only briefly for the remaining hosts.
func probePeers(ctx context.Context, peers *peer.Transport, cfg *Config) []probeResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var results []probeResult
	for _, address := range cfg.Peers {
		if !hostport.Same(address, cfg.Address) {
			results = append(results, probeResult{address: address})
		}
	}
	var all sync.WaitGroup
	for i := range results {
		all.Go(func() {
			if results[i] = probeAddress(ctx, peers, results[i].address, peer.Query{}); results[i].canAdmit() {
				time.AfterFunc(probeTimeout(cfg.ElectionTimeout), cancel)
			}
		})
	}
	all.Wait()
	return results
}

// probeAddress sends a discovery query to one address. A replica that is still waiting to bootstrap from
// Options.Members counts as a failure, because it may never be part of a cluster.
func probeAddress(ctx context.Context, peers *peer.Transport, address string, q peer.Query) probeResult {
	resp, err := peers.Discover(ctx, address, q)
	switch {
	case err != nil:
		err = unreachableReason(err)
	case resp.AwaitsBootstrap:
		err = errors.New("it waits to bootstrap from Options.Members")
	default:
		return probeResult{QueryResponse: resp, address: address}
	}
	return probeResult{address: address, err: err}
}

// replicaAddresses returns the addresses of the replicas that responded, except those with a different bootstrap ID. It
// also omits a joining replica that has never contacted a peer. Such a replica knows no other members, and would adopt
// the cluster of the first replica to shake hands with it.
func replicaAddresses(results []probeResult, bootstrapID string) map[uint64]string {
	found := make(map[uint64]string)
	for _, probe := range results {
		if probe.isReplica() && !probe.NoKnownPeers && !peer.DifferentBootstraps(probe.BootstrapID, bootstrapID) {
			found[probe.Replica] = probe.address
		}
	}
	return found
}
