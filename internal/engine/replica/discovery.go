package replica

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

// A Joiner adapts a joiner to a replica's Config.
type Joiner struct {
	*joiner
	cfg Config
}

// NewJoiner calls newJoiner.
func NewJoiner(cfg Config) (Joiner, error) {
	j, err := newJoiner(joinConfig{
		Prober: cfg.prober(), Dir: cfg.Dir, Join: cfg.Join, BackupChecksum: cfg.BackupChecksum, RestoreErr: cfg.RestoreErr,
		ElectionTimeout: cfg.ElectionTimeout, Logger: cfg.Logger,
		Bind: cfg.Bind, Network: cfg.Network(), Certificates: cfg.Certificates, SchedulingSlack: cfg.SchedulingSlack,
	})
	return Joiner{j, cfg}, err
}

// Run obtains a replica ID, and returns the configuration for Open.
func (j Joiner) Run(ctx context.Context, onWait func(raft.Wait)) (Config, error) {
	result, err := j.joiner.Run(ctx, onWait)
	cfg := j.cfg
	cfg.ReplicaID, cfg.Members, cfg.Contacts = result.ReplicaID, result.Members, result.Contacts
	if cfg.Join = result.Members == nil; cfg.Join { // it gets its state from the cluster
		cfg.Restore, cfg.BackupChecksum, cfg.RestoreErr = "", "", nil
	}
	return cfg, err
}

func (c *Config) prober() Prober {
	return Prober{Cluster: c.Cluster, Address: c.Address, Peers: c.Peers, Groups: c.Groups, Level: c.Level,
		Timeout: probeTimeout(c.ElectionTimeout), Cause: unreachableReason}
}

// Response returns the fields of a response to a probe that a replica and a Joiner have in common.
func (p *Prober) Response(diskID peer.DiskID) peer.QueryResponse {
	return peer.QueryResponse{Cluster: p.Cluster, Address: p.Address, DiskID: diskID, Groups: p.Groups, Level: p.Level, Peers: p.Peers}
}

// handleDiscovery responds to a probe, and decides the join request in it, if any. The first group stands for the cluster.
func (r *Replica) handleDiscovery(q peer.Query) peer.QueryResponse {
	resp := r.prober.Response(r.self.DiskID)
	r.mu.Lock()
	running, participating, admit, ready := r.running && !r.closed, r.bootstrap.participating, r.events.Admit, r.events.Ready
	r.mu.Unlock()
	resp.Replica, resp.BootstrapID, resp.Dir = r.id, r.self.BootstrapID, r.dir.Path()
	// r.self.Bootstrapped covers only a bootstrap that an earlier boot has completed.
	resp.AwaitsBootstrap = !participating && !r.self.Bootstrapped && r.deployment != raft.WithPeers
	resp.NoKnownPeers = r.dir.Joined() && r.deployment != raft.WithPeers && len(r.registry.store.Addresses()) == 0
	if !running || r.transport.raftDisabled.Load() {
		return resp
	}
	leader, _ := r.shards[0].Leader()
	// InContact means contact with the leader or, on the leader, with a quorum.
	resp.AcceptsJoins, resp.HasQuorum, resp.IsLeader = r.deployment == raft.WithPeers && admit != nil, r.shards[0].InContact(), leader == r.id
	resp.Voters, resp.Ready = sortedIDs(r.shards[0].Members()), resp.AcceptsJoins && ready != nil && ready()
	if !resp.AcceptsJoins || q.JoinRequest == nil {
		return resp
	}
	request, err := r.prober.VerifyRequest(q.JoinRequest)
	if err != nil {
		resp.JoinResponse = &raft.JoinResponse{Reason: err.Error()}
		return resp
	}
	resp.JoinResponse = new(admit(request))
	return resp
}

// searchPeers probes the addresses in Options.Peers while this replica has no contact with a leader. The peers may have
// moved or been replaced, so that no recorded address reaches them. It returns when the replica is closed.
func (r *Replica) searchPeers() {
	timer := time.NewTimer(r.electionTimeout)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			timer.Reset(r.schedule.Until(r.electionTimeout))
		case <-r.closing:
			return
		}
		var lost *raft.LostQuorum
		if !r.shards[0].InContact() && !r.transport.raftDisabled.Load() {
			var found map[uint64]string
			found, lost = r.prober.Search(context.Background())
			if moved := r.registry.setDiscovered(found); len(moved) > 0 {
				r.handshake(context.Background(), moved)
			}
		}
		if r.events.OnNoQuorum != nil {
			r.events.OnNoQuorum(lost)
		}
	}
}

// PeerLists implements raft.Host.
func (r *Replica) PeerLists(ctx context.Context) map[uint64][]string {
	if !r.beginCall() {
		return nil
	}
	defer r.endCall()
	return r.prober.PeerLists(ctx)
}

// PeerReady implements raft.Host.
func (r *Replica) PeerReady(ctx context.Context, onConflict func()) bool {
	if !r.beginCall() {
		return false
	}
	defer r.endCall()
	_, boundDiskIDs := r.DiskIDs() // by replica ID, as recorded in the log
	return r.prober.PeerReady(ctx, boundDiskIDs, onConflict)
}

// VerifyRequest dials the requester back and checks its identity. With TLS this also proves that the requester has
// a certificate for its address. The errors are worded for the requester, which displays them, so "that member" means
// this replica.
func (p *Prober) VerifyRequest(request *peer.JoinRequest) (raft.JoinRequest, error) {
	i := slices.IndexFunc(p.Peers, func(listed string) bool { return hostport.Same(listed, request.Address) })
	if i < 0 {
		return raft.JoinRequest{}, fmt.Errorf("that member cannot admit %.300q, which is not among its Peers, %q", request.Address, p.Peers)
	}
	switch result := p.probeAddress(context.Background(), p.Peers[i], peer.Query{}); {
	case result.err != nil:
		return raft.JoinRequest{}, fmt.Errorf("that member cannot reach %s: %w", result.address, result.err)
	case result.DiskID != request.DiskID || result.isReplica():
		return raft.JoinRequest{}, fmt.Errorf("another process answers at %s", result.address)
	case result.Groups != p.Groups:
		return raft.JoinRequest{}, fmt.Errorf("the cluster has %d groups, and Options.Groups is %d", p.Groups, result.Groups)
	default:
		return raft.JoinRequest{Address: result.address, DiskID: request.DiskID, Level: result.Level}, nil
	}
}

// Search returns the addresses at which replicas of this cluster respond, and a LostQuorum if too few voters do.
func (p *Prober) Search(ctx context.Context) (map[uint64]string, *raft.LostQuorum) {
	results := p.probePeers(ctx)
	return replicaAddresses(results, p.BootstrapID), lostQuorum(results, len(p.Peers))
}

// PeerLists returns the Peers of each other replica of this cluster that responds.
func (p *Prober) PeerLists(ctx context.Context) map[uint64][]string {
	lists := make(map[uint64][]string)
	for _, probe := range p.probePeers(ctx) {
		if probe.isReplica() && !peer.DifferentBootstraps(probe.BootstrapID, p.BootstrapID) {
			lists[probe.Replica] = probe.Peers
		}
	}
	return lists
}

// PeerReady reports whether any other member has a quorum and is ready to grant locks. It identifies members by the disk
// IDs in bound, because another cluster at these addresses would have the same name and replica IDs. It calls onConflict
// for each replica of another cluster that lists this process's address.
func (p *Prober) PeerReady(ctx context.Context, bound map[uint64][16]byte, onConflict func()) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var found atomic.Bool
	var all sync.WaitGroup
	for _, address := range p.others() {
		all.Go(func() {
			switch probe := p.probeAddress(ctx, address, peer.Query{}); {
			case probe.Ready && probe.HasQuorum && bound[probe.Replica] == probe.DiskID:
				found.Store(true)
				cancel()
			case probe.BootstrapID != "" && probe.BootstrapID != p.BootstrapID && slices.ContainsFunc(probe.Peers, p.isSelf):
				onConflict()
			}
		})
	}
	all.Wait()
	return found.Load()
}
