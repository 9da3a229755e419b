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

// Discovery is how processes find each other when they know only a list of addresses (Options.Peers) and no replica
// IDs. This file holds the part that a running replica plays. r.peers is its peer transport, and the first Raft group
// (r.shards[0]) stands for the whole cluster. A bootstrap ID tells apart clusters of the same name; it is "" if
// unknown.

// discoveryResponse returns the fields of a response to a discovery query that a Replica and a Joiner have in common.
// Level is the highest feature level (version of the log format) that the process supports.
func (c *Config) discoveryResponse(diskID peer.DiskID) peer.QueryResponse {
	return peer.QueryResponse{Cluster: c.Cluster, Address: c.Address, DiskID: diskID, Groups: c.Groups, Level: c.Level, Peers: c.Peers}
}

// handleDiscovery responds to a discovery query from a Joiner (a process with an empty directory) or from a replica
// that is searching for its peers. If the query contains a join request, it also decides that request.
func (r *Replica) handleDiscovery(cfg *Config, q peer.Query) peer.QueryResponse {
	resp := cfg.discoveryResponse(r.self.DiskID)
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
	request, err := r.verifyJoinRequest(cfg, q.JoinRequest)
	if err != nil {
		resp.JoinResponse = &raft.JoinResponse{Reason: err.Error()}
		return resp
	}
	resp.JoinResponse = new(admit(request))
	return resp
}

// verifyJoinRequest dials the requester back and checks its identity. With TLS this also proves that the requester has
// a certificate for its address. The errors are worded for the requester, which displays them, so "that member" means
// this replica.
func (r *Replica) verifyJoinRequest(cfg *Config, request *peer.JoinRequest) (raft.JoinRequest, error) {
	i := slices.IndexFunc(cfg.Peers, func(listed string) bool { return hostport.Same(listed, request.Address) })
	if i < 0 {
		return raft.JoinRequest{}, fmt.Errorf("that member cannot admit %.300q, which is not among its Peers, %q", request.Address, cfg.Peers)
	}
	switch result := probeAddress(context.Background(), r.peers, cfg.Peers[i], peer.Query{}); {
	case result.err != nil:
		return raft.JoinRequest{}, fmt.Errorf("that member cannot reach %s: %w", result.address, result.err)
	case result.DiskID != request.DiskID || result.isReplica():
		return raft.JoinRequest{}, fmt.Errorf("another process answers at %s", result.address)
	case result.Groups != cfg.Groups:
		return raft.JoinRequest{}, fmt.Errorf("the cluster has %d groups, and Options.Groups is %d", cfg.Groups, result.Groups)
	default:
		return raft.JoinRequest{Address: result.address, DiskID: request.DiskID, Level: result.Level}, nil
	}
}

// searchPeers probes the addresses in Options.Peers while this replica has no contact with a leader. The peers may have
// moved or been replaced, so that no recorded address reaches them. It returns when the replica is closed.
func (r *Replica) searchPeers(cfg *Config) {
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
			results := probePeers(context.Background(), r.peers, cfg)
			if moved := r.registry.setDiscovered(replicaAddresses(results, r.self.BootstrapID)); len(moved) > 0 {
				r.handshake(context.Background(), moved)
			}
			lost = lostQuorum(results, len(cfg.Peers))
		}
		if r.events.OnNoQuorum != nil {
			r.events.OnNoQuorum(lost)
		}
	}
}

// PeerLists implements raft.Host. It returns the Options.Peers of each other replica of this cluster that responds.
func (r *Replica) PeerLists(ctx context.Context) map[uint64][]string {
	if !r.beginCall() {
		return nil
	}
	defer r.endCall()
	lists := make(map[uint64][]string)
	for _, probe := range probePeers(ctx, r.peers, &Config{Peers: r.registry.peersOption, Address: r.self.Address, ElectionTimeout: r.electionTimeout}) {
		if probe.isReplica() && !peer.DifferentBootstraps(probe.BootstrapID, r.self.BootstrapID) {
			lists[probe.Replica] = probe.Peers
		}
	}
	return lists
}

// PeerReady implements raft.Host. It reports whether any other member has a quorum and is ready to grant locks. It
// identifies members by disk ID (the random identifier of a data directory), because another cluster at these addresses
// would have the same name and replica IDs. It calls onConflict for each replica of another cluster that lists this
// replica's address.
func (r *Replica) PeerReady(ctx context.Context, onConflict func()) bool {
	if !r.beginCall() {
		return false
	}
	defer r.endCall()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	_, boundDiskIDs := r.DiskIDs() // by replica ID, as recorded in the log
	var found atomic.Bool
	var all sync.WaitGroup
	for _, address := range r.registry.peersOption {
		if hostport.Same(address, r.self.Address) {
			continue
		}
		all.Go(func() {
			switch probe := probeAddress(ctx, r.peers, address, peer.Query{}); {
			case probe.Ready && probe.HasQuorum && boundDiskIDs[probe.Replica] == probe.DiskID:
				found.Store(true)
				cancel()
			case probe.BootstrapID != "" && probe.BootstrapID != r.self.BootstrapID &&
				slices.ContainsFunc(probe.Peers, func(listed string) bool { return hostport.Same(listed, r.self.Address) }):
				onConflict()
			}
		})
	}
	all.Wait()
	return found.Load()
}
