package server

import (
	"context"
	"errors"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server/tenant"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Replica serves the clients of a replica. It proposes their entries to the Raft log in bundles, rejects clients of
// other clusters, and connects clients to the slots of the fast tier.
type Replica struct {
	*Server
	cfg    ReplicaConfig
	relays []*relay // by group

	// Env.Mu guards these.
	relayed       int                 // the number of links to slots that pass through this replica
	routes        map[uint64]linkedTo // the replica that each client is linked to
	acquaintances acquaintances       // clients that are no longer in the state
}

// A ReplicaConfig has what a Replica needs from the rest of the node.
type ReplicaConfig struct {
	Reader  protocol.Reader // reads both tiers
	Members func(ctx context.Context) ([]locktype.Member, error)
	Quorum  func() context.Context // returns a context that ends once this replica knows that it has no quorum
	Slots   Slots
}

// Slots is the route from a replica to the owners of the slots of the fast tier.
type Slots interface {
	// Dial returns a dialer for the owner of a slot.
	Dial(h protocol.SlotHello) link.Dial
	// Serve serves a client of a slot that this replica owns, until the stream ends.
	Serve(h protocol.SlotHello, s link.Stream)
	// OwnerOf returns the replica that owns a slot as far as this one knows, or 0.
	OwnerOf(slot int) uint64
	// LikelyOwners returns a recent list of who owns each slot, or would be asked to. The caller must not change it.
	LikelyOwners() []uint64
}

// NewReplica returns the server of a replica, and makes it an observer of the state.
func NewReplica(ls *local.State, tenants *tenant.Registry, cfg ReplicaConfig) *Replica {
	r := &Replica{cfg: cfg}
	r.Server = newServer(ls, tenants, cfg.Reader, r)
	for _, g := range r.groups {
		r.relays = append(r.relays, &relay{serverGroup: g})
	}
	ls.Observe(r)
	return r
}

// Serve serves a client until its link or this node ends.
func (r *Replica) Serve(ctx context.Context, caller *link.Caller, stream link.Stream) error {
	return r.serve(ctx, caller, stream, func(s *served, first []byte, handshakeTimer *clock.Timer) error {
		if s.carried || len(first) > 0 && (first[0] == protocol.FrameSlot || first[0] == protocol.FrameMux) {
			handshakeTimer.Stop()
			return r.serveFastTier(s, first)
		}
		w, err := s.welcome(first)
		if handshakeTimer.Stop(); err != nil {
			return err
		}
		if now := r.clusterRef(); now.ID != w.ID { // IdentityLoop may have missed this link
			s.put(protocol.JSONFrame(protocol.FrameCluster, now))
		}
		r.relays[0].passOn(s, 0) // this tells all replicas where the client is linked
		defer r.endWithQuorum(s)()
		return s.receiveLoop(r.handleStreams)
	})
}

// describe implements role.
func (r *Replica) describe(_ *served, w *protocol.Welcome) {
	w.Streams, w.Owners = true, r.cfg.Slots.LikelyOwners()
}

// leaseLimit implements role. A session of the strict tier is limited by its TTL alone.
func (r *Replica) leaseLimit() (time.Duration, bool) { return 0, false }

// query implements role.
func (r *Replica) query(ctx context.Context, _ *served, q protocol.Query) (any, error) {
	switch q.Kind {
	case protocol.QueryClients:
		return r.Clients(ctx)
	case protocol.QueryMembers:
		return r.cfg.Members(ctx)
	}
	return nil, protocol.ErrMalformed
}

// EffectApplied implements local.Observer.
func (r *Replica) EffectApplied(group int, e *lockfsm.Effect) {
	if group == 0 { // the first group knows all clients
		r.noteRouteLocked(e)
	}
	r.Server.EffectApplied(group, e)
}

// checkQuorum returns an error that names the missing replicas if this one knows that it has no quorum. The caller must not
// hold Env.Mu.
func (r *Replica) checkQuorum() error {
	if r.cfg.Quorum().Err() != nil {
		return r.local.NoQuorum()
	}
	return nil
}

// endWithQuorum closes a link when this replica loses its quorum, after a notice that names the missing replicas.
func (r *Replica) endWithQuorum(s *served) (stop func() bool) {
	quorum := r.cfg.Quorum()
	return context.AfterFunc(quorum, func() {
		why := context.Cause(quorum)
		outage, _ := errors.AsType[*locktype.NoQuorumError](why)
		r.Mu.Lock()
		defer r.Mu.Unlock()
		_, term := r.groups[0].LeaderLocked()
		notice := protocol.LeaderNotice{Term: term, Missing: outage.Health.Summary}
		s.putLocked(outgoing{frame: protocol.JSONFrame(protocol.FrameLeader, notice), last: why})
	})
}

// AddStats fills in the counters of links. The first call starts the counting of bytes.
func (r *Replica) AddStats(s *locktype.Stats) {
	r.metered.On.Store(true)
	r.Mu.Lock()
	defer r.Mu.Unlock()
	s.Links, s.LinkReceived, s.LinkSent = len(r.served), r.metered.Received.Load(), r.metered.Sent.Load()
}
