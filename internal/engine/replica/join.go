package replica

import (
	"context"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/join"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// A Joiner adapts a join.Joiner to a replica's Config.
type Joiner struct {
	*join.Joiner
	cfg Config
}

// NewJoiner calls join.New.
func NewJoiner(cfg Config) (Joiner, error) {
	j, err := join.New(join.Config{
		Prober: cfg.prober(), Dir: cfg.Dir, Join: cfg.Join, BackupChecksum: cfg.BackupChecksum, RestoreErr: cfg.RestoreErr,
		ElectionTimeout: cfg.ElectionTimeout, Logger: cfg.Logger,
		Bind: cfg.Bind, Network: cfg.Network(), Auth: cfg.Auth, SchedulingSlack: cfg.SchedulingSlack,
	})
	return Joiner{j, cfg}, err
}

// Run obtains a replica ID, and returns the configuration for Open.
func (j Joiner) Run(ctx context.Context, onWait func(raft.Wait)) (Config, error) {
	result, err := j.Joiner.Run(ctx, onWait)
	cfg := j.cfg
	cfg.ReplicaID, cfg.Members, cfg.Contacts = result.ReplicaID, result.Members, result.Contacts
	if cfg.Join = result.Members == nil; cfg.Join { // it gets its state from the cluster
		cfg.Restore, cfg.BackupChecksum, cfg.RestoreErr = "", "", nil
	}
	return cfg, err
}

func (c *Config) prober() join.Prober {
	return join.Prober{Cluster: c.Cluster, Address: c.Address, Peers: c.Peers, Groups: c.Groups, Level: c.Level,
		Timeout: probeTimeout(c.ElectionTimeout), Cause: unreachableReason}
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
	for r.awaitTimer(context.Background(), timer.C) {
		timer.Reset(r.schedule.Until(r.electionTimeout))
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
