package replica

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
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// A joinConfig describes a process with an empty directory. Fields without a comment are those of replica.Config.
type joinConfig struct {
	Prober // without Transport and BootstrapID

	Dir             string
	Join            bool // forbids a bootstrap
	BackupChecksum  string
	RestoreErr      error
	ElectionTimeout time.Duration
	Logger          *slog.Logger

	Bind            func() (net.Listener, error)
	Network         peer.Network
	Certificates    *peer.Certificates
	SchedulingSlack func(wakeups int) time.Duration
}

// A joinResult tells how the replica must start.
type joinResult struct {
	ReplicaID uint64
	Members   map[uint64]string // the initial members; nil if a running cluster has admitted the replica
	Contacts  map[uint64]string // the replicas of that cluster that responded
}

// A joiner obtains a replica ID for an empty data directory. Its progress survives a restart.
type joiner struct {
	cfg joinConfig
	dir *datadir.Dir

	mu                  sync.Mutex
	proposedBootstrapID string // digest of the would-be initial members in the last round

	listeningSince time.Time

	// allEmptySince is when the Joiner first found an empty directory at every address. It is reset when the directory
	// at any address changes, and is zero while any address prevents the bootstrap.
	allEmptySince time.Time

	dialedByCluster atomic.Bool // a replica of a running cluster has dialed this address
}

// newJoiner locks cfg.Dir, which must not be bootstrapped, and starts to listen. The caller must call Close.
func newJoiner(cfg joinConfig) (*joiner, error) {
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
	j := &joiner{cfg: cfg, dir: dir, listeningSince: time.Now()}
	j.cfg.Transport = peer.New(peer.Config{
		Self:     peer.Identity{Cluster: cfg.Cluster, Address: cfg.Address, ElectionTimeout: cfg.ElectionTimeout},
		Listener: listener, Network: cfg.Network, TLS: cfg.Certificates,
		HandleQuery:        j.handleDiscovery,
		OnMemberExpected:   func() { j.dialedByCluster.Store(true) },
		Logger:             cfg.Logger,
		CPUStarvationSlack: cfg.SchedulingSlack,
	})
	return j, nil
}

// Close closes the listener and unlocks the directory. It is idempotent.
func (j *joiner) Close() error {
	defer j.dir.Release()
	return j.cfg.Transport.Close()
}

// handleDiscovery responds to a peer's probe.
func (j *joiner) handleDiscovery(peer.Query) peer.QueryResponse {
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
func (j *joiner) Run(ctx context.Context, onWait func(raft.Wait)) (joinResult, error) {
	delay := min(max(j.cfg.ElectionTimeout/4, 50*time.Millisecond), time.Second)
	var results []probeResult
	for j.dir.Discovery().Replica == 0 {
		results = j.cfg.probePeers(ctx)
		if err := ctx.Err(); err != nil {
			return joinResult{}, err
		}
		wait, err := j.advance(ctx, results)
		if err != nil {
			return joinResult{}, err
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
		return joinResult{ReplicaID: state.Replica, Contacts: replicaAddresses(results, state.BootstrapID)}, nil
	}
	members := make(map[uint64]string)
	for i, member := range state.InitialMembers {
		members[uint64(i+1)] = member.Address
	}
	return joinResult{ReplicaID: state.Replica, Members: members}, nil
}

// advance takes the next step that a round of probe results allows. If there is none, it returns the reason to wait.
func (j *joiner) advance(ctx context.Context, results []probeResult) (raft.Wait, error) {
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

// A Prober queries the other addresses in Peers on behalf of the process at Address.
type Prober struct {
	Cluster, Address string
	Peers            []string // sorted by hostport.Compare
	Groups           int
	Level            byte   // highest feature level that the process supports
	BootstrapID      string // of the process's cluster; "" if unknown

	Transport *peer.Transport
	Timeout   time.Duration     // for the remaining probes, once a member that can admit replicas has responded
	Cause     func(error) error // shortens the error of a probe for display
}

// A probeResult describes the process at one of the addresses in Options.Peers.
type probeResult struct {
	peer.QueryResponse
	address string // as spelled in Options.Peers
	err     error  // why the probe failed; the other fields except address are then zero
}

func (p probeResult) isReplica() bool { return p.Replica != 0 }
func (p probeResult) canAdmit() bool  { return p.AcceptsJoins && p.HasQuorum }

func (p *Prober) isSelf(address string) bool { return hostport.Same(address, p.Address) }
func (p *Prober) others() []string           { return slices.DeleteFunc(slices.Clone(p.Peers), p.isSelf) }

// probePeers probes the other addresses concurrently, and returns the results in list order.
func (p *Prober) probePeers(ctx context.Context) []probeResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	others := p.others()
	results := make([]probeResult, len(others))
	var all sync.WaitGroup
	for i, address := range others {
		all.Go(func() {
			if results[i] = p.probeAddress(ctx, address, peer.Query{}); results[i].canAdmit() {
				time.AfterFunc(p.Timeout, cancel)
			}
		})
	}
	all.Wait()
	return results
}

// probeAddress sends a discovery query to one address. A replica that is still waiting to bootstrap from
// Options.Members counts as a failure, because it may never be part of a cluster.
func (p *Prober) probeAddress(ctx context.Context, address string, q peer.Query) probeResult {
	resp, err := p.Transport.Discover(ctx, address, q)
	switch {
	case err != nil:
		err = p.Cause(err)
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
