package discovery

import (
	"context"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/forward"
)

// Forwarding returns an endpoint for the forwarded calls of an instance. Each endpoint dials the voters in its own order.
func Forwarding(in *Instance) *forward.Endpoint {
	view := forwardingView{in: in, order: newLinkDialer(in)}
	return &forward.Endpoint{Env: in.Env, Times: &in.times, Router: view, Host: view}
}

// A forwardingView is all that forwarding sees of an Instance. Its methods take Instance.mu, at times while the caller
// holds the mutex of a forwarder. So no forwarder may be called with Instance.mu held.
type forwardingView struct {
	in    *Instance
	order *linkDialer
}

func (v forwardingView) Leader() forward.Leader {
	in := v.in
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.state.IsEstablished() || !in.hasLeaderLocked() {
		return forward.Leader{WaitReason: in.view.WaitReason()}
	}
	return forward.Leader{Address: in.state.Leader(), IsSelf: in.state.IsLeader()}
}

func (v forwardingView) Voters() forward.Voters {
	in := v.in
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.state.IsEstablished() {
		return forward.Voters{WaitReason: in.view.WaitReason()}
	}
	addresses := slices.Sorted(maps.Values(in.state.Cluster().Voters()))
	if in.hosted == nil {
		addresses = slices.DeleteFunc(addresses, func(address string) bool { return address == in.state.Address() })
	}
	voters := forward.Voters{
		HasRun:    true,
		ClusterID: in.state.Cluster().ID,
		Lifetime:  in.lifetime.ctx,
		Addresses: addresses,
		IsSilent:  in.Uptime()-in.state.QuorumAt() >= in.silenceLimit(),
	}
	if voters.IsSilent {
		voters.WaitReason = in.view.WaitReason()
	}
	return voters
}

func (v forwardingView) NextToDial(addresses []string) string {
	v.in.mu.Lock()
	defer v.in.mu.Unlock()
	next := v.order.nextLocked(addresses)
	if v.in.state.Cluster() != nil { // the instance may have given its cluster up since Voters returned
		v.order.refreshLocked()
	}
	return next
}

func (v forwardingView) Dial(ctx context.Context, address string) (*peer.Stream, error) {
	return v.in.contacts.dial(ctx, address)
}

func (v forwardingView) NameOf(address string) string { return v.in.names.Of(address) }

func (v forwardingView) Replica() *forward.HostedReplica {
	v.in.mu.Lock()
	defer v.in.mu.Unlock()
	h := v.in.hosted
	if h == nil || h.node == nil {
		return nil
	}
	return &forward.HostedReplica{ClusterID: h.Cluster.ID, Lifetime: h.ctx, Serving: h.links, Call: h.node.Call}
}

func (v forwardingView) MayServe() bool { return v.in.MayServe() }
