package node

import (
	"context"
	"maps"
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/cluster/members"
	"github.com/quorumlock/quorumlock/internal/discovery"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/forward"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/locktype"
)

// A hostedReplica is the replica inside an Instance. It takes no locks for the program. It implements discovery.Replica.
type hostedReplica struct {
	*Replica
	node  *Node
	host  *discovery.Instance
	links context.Context // see discovery.ReplicaConfig.Links

	mayServe func() bool // see discovery.ReplicaConfig.MayServe
}

// openHosted starts a replica for the instance host, with the configuration c.
func openHosted(host *discovery.Instance, c Config, cfg discovery.ReplicaConfig, open Opener) (discovery.Replica, error) {
	own := Config{Process: c.Process, Grace: c.Grace, claimsFrom: cfg.ClaimsFrom, guardLink: cfg.GuardLink, maxRemoteTTL: c.Process.MaxRemoteTTL()}
	own.Process.ReplicaID, own.Process.Log, own.Process.Scheduling = cfg.Engine.ReplicaID, cfg.Engine.Logger, c.Process.Scheduling.Fresh()
	n, r, err := startReplica(own, cfg.Engine, open, cfg.Restore)
	if err != nil {
		return nil, err
	}
	r.Roster.RecordHistory()
	return &hostedReplica{r, n, host, cfg.Links, cfg.MayServe}, nil
}

func (h *hostedReplica) RaftState() report.RaftState {
	m := h.local.Manager
	state := report.RaftState{Ready: m.IsReady(), Quorum: m.AllGroupsInContact(), Leader: h.Leader(), Voters: maps.Clone(h.local.Engine(shard.FirstGroup).Members())}
	if !state.Ready {
		state.Progress = h.local.Lag().Progress
	}
	return state
}

func (h *hostedReplica) Status() (locktype.Status, health.Report) { return h.node.roleStatus() }
func (h *hostedReplica) Voters() []locktype.ReplicaHealth         { return h.Monitor.Voters() }
func (h *hostedReplica) LowestSlotToken() fencing.Token           { return h.fast.LowestBaseToken() }
func (h *hostedReplica) Roster() *members.Roster                  { return h.Replica.Roster }
func (h *hostedReplica) SetNewcomers(ids []uint64)                { h.Monitor.Newcomers.Set(ids) }
func (h *hostedReplica) Hurry()                                   { h.fast.Hurry() }
func (h *hostedReplica) Stopped() <-chan struct{}                 { return h.local.Ctx.Done() }
func (h *hostedReplica) Err() error                               { return h.local.Err() }

func (h *hostedReplica) Drain(ctx context.Context) error {
	defer h.hurryInTime(ctx)()
	return h.leave(ctx, h.fast.Drain)
}

func (h *hostedReplica) Serve(ctx context.Context, caller *link.Caller, s link.Stream) error {
	return h.Server.Serve(ctx, caller, s)
}

// forwardedService returns the lock service for the calls that other instances forward.
func (h *hostedReplica) forwardedService() forward.LockService {
	return forward.LockService{
		WithQuorum: h.Monitor.WithQuorum,
		Err:        h.Err,
		Hosting: func(caller *link.Caller, age time.Duration) lockservice.Hosting {
			return guardedService{h.Service.HostingForwarded(caller, age), h.mayServe}
		},
		ErrWithheld: errLeaseWithheld,
	}
}

func (h *hostedReplica) isVoter() bool {
	state := h.RaftState()
	_, votes := state.Voters[h.local.ReplicaID()]
	return votes && state.Quorum
}

// hostedInCluster returns the instance's replica, or nil unless it has caught up with the given cluster.
func hostedInCluster(d *discovery.Instance, cluster protocol.ClusterRef) *hostedReplica {
	h, _ := d.Hosted().(*hostedReplica)
	if h == nil || !h.local.Manager.IsReady() || cluster.ID == "" || cluster.ID != protocol.FormatID(h.local.ClusterIdentity().ID) {
		return nil
	}
	return h
}

// hostedState implements client.HostedState.
func hostedState(d *discovery.Instance, cluster protocol.ClusterRef, replica uint64) (state protocol.Reader, mayServe func() bool) {
	h := hostedInCluster(d, cluster)
	if h == nil || h.local.ReplicaID() != replica {
		return nil, nil
	}
	return h.local.State, h.mayServe
}

// routeThroughHosted returns the instance's replica as a route to the slots, or nil unless it serves the given cluster.
func routeThroughHosted(d *discovery.Instance, cluster protocol.ClusterRef) *client.HostedReplica {
	h := hostedInCluster(d, cluster)
	if h == nil || h.Monitor.QuorumContext().Err() != nil {
		return nil
	}
	return &client.HostedReplica{DialMain: d.DialHosted, DialSlot: h.fast.Dial, IsVoter: h.isVoter, Lifetime: h.links, MayServe: d.MayServe}
}
