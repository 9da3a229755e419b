package join

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/hostport"
)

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

// Response returns the fields of a response to a probe that a replica and a Joiner have in common.
func (p *Prober) Response(diskID peer.DiskID) peer.QueryResponse {
	return peer.QueryResponse{Cluster: p.Cluster, Address: p.Address, DiskID: diskID, Groups: p.Groups, Level: p.Level, Peers: p.Peers}
}

// VerifyRequest dials the requester back and checks its identity. With certificates this also proves that the requester has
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

// lostQuorum returns nil if enough voters responded to elect a leader. listed is the number of addresses in Options.Peers.
func lostQuorum(results []probeResult, listed int) *raft.LostQuorum {
	replicas := slices.DeleteFunc(slices.Clone(results), func(probe probeResult) bool { return !probe.isReplica() })
	// The candidates for the backup are the replicas that report their voters or, if none does, all replicas.
	candidates := slices.DeleteFunc(slices.Clone(replicas), func(probe probeResult) bool { return len(probe.Voters) == 0 })
	if len(candidates) == 0 { // older releases, up to and including release 0652077, do not report their voters
		if 2*len(replicas) > listed {
			return nil
		}
		candidates = replicas
	}
	lost := new(raft.LostQuorum)
	for _, probe := range candidates {
		responding := slices.DeleteFunc(slices.Clone(replicas), func(other probeResult) bool { return !slices.Contains(probe.Voters, other.Replica) })
		if probe.HasQuorum || 2*len(responding) > len(probe.Voters) {
			return nil
		}
		lost.Address, lost.Dir = probe.address, probe.Dir
	}
	return lost
}
