package server

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A foreign client is a client of another cluster. This file contains the replica's checks for foreign clients. Package
// client has the matching checks for foreign replicas. See docs/design/clients.md for the reasoning.

var errForeignClient = errors.New("quorumlock: the client and this replica belong to different clusters")

const (
	// A replica remembers at least the latest maxKnownClients clients, and tracks at most maxWaitingPeriods waiting
	// periods (see below).
	maxKnownClients, maxWaitingPeriods = 1 << 14, 1 << 16
	// A foreign client of an older release is rejected until it has completed a waiting period. The period lasts for at
	// least WaitingPeriodHellos hellos (connection attempts), and restarts after WaitingPeriodGap without a hello.
	WaitingPeriodHellos, WaitingPeriodGap = 4, 15 * time.Second
)

// A clientHistory holds what a replica knows about clients beyond the state machine. It identifies a client by its key,
// a hash of the client's name and secret. Replica.Mu guards it.
type clientHistory struct {
	recent, older  map[[16]byte]bool // two generations of the keys of clients that have registered in this cluster
	waitingPeriods map[[16]byte]waitingPeriod
	sweptAt        time.Duration // the uptime when stale waiting periods were last removed
}

// addKnown records the key of a client of this cluster.
func (h *clientHistory) addKnown(key [16]byte) {
	if h.recent == nil || len(h.recent) >= maxKnownClients {
		h.older, h.recent = h.recent, make(map[[16]byte]bool)
	}
	h.recent[key] = true
}

// recordForeignHello reports whether a foreign client's waiting period is over, counting the current hello. It is over
// once the client has sent at least WaitingPeriodHellos hellos, over at least ttl. These hellos show that the client
// has found no replica of its own cluster, since it would have stayed there. If they stop for longer than
// WaitingPeriodGap, the waiting period is discarded.
func (h *clientHistory) recordForeignHello(key [16]byte, ttl, now time.Duration) bool {
	if now-h.sweptAt > WaitingPeriodGap {
		h.sweptAt = now
		maps.DeleteFunc(h.waitingPeriods, func(_ [16]byte, p waitingPeriod) bool { return now-p.last > WaitingPeriodGap })
	}
	p, ok := h.waitingPeriods[key]
	if !ok && len(h.waitingPeriods) >= maxWaitingPeriods {
		return false
	}
	if !ok || now-p.last > WaitingPeriodGap {
		p = waitingPeriod{first: now}
	}
	p.last, p.hellos = now, p.hellos+1
	h.waitingPeriods[key] = p
	return p.hellos >= WaitingPeriodHellos && now-p.first >= ttl
}

// A waitingPeriod tracks how long a foreign client of an older release has kept reconnecting. The replica rejects the
// client until the period is over, and then accepts it as a client of this cluster.
type waitingPeriod struct {
	first, last time.Duration
	hellos      int
}

// rememberClientKeyLocked records a client's key, so that the client is recognized after the state machine has dropped
// it. The caller must hold the state machine's lock and r.Mu.
func (r *Replica) rememberClientKeyLocked(client uint64) {
	registry := r.groups[0].Machine.ViewLocked().Registry()
	// Look up the client's current ID. The sessions of the HTTP and gRPC API are registered as clients too, marked by a
	// reserved epoch, and are not recorded.
	if id := registry.Present(client); !id.IsZero() && id.Epoch != wire.ServiceClientEpoch {
		r.history.addKnown(registry.Process(id.Replica, id.Epoch).Key) // id.Replica is the client number
	}
}

// isForeign reports whether a client may belong to another cluster. cluster is the cluster that the client expects, or
// nil. A returning client that knows no cluster ID is foreign unless it has registered in this cluster before.
func (r *Replica) isForeign(cc *clientConn, cluster *protocol.ClusterRef, secret []byte, returning bool) bool {
	switch {
	case cluster != nil && cluster.ID != "":
		return *cluster != r.clusterRef()
	case cluster != nil && cluster.Name != r.Cluster:
		return true
	case !returning:
		return false
	}
	key := protocol.ClientKey(cc.caller.Name, secret)
	if !r.groups[0].Client(key).IsZero() {
		return false
	}
	r.Mu.Lock()
	defer r.Mu.Unlock()
	return !r.history.recent[key] && !r.history.older[key]
}

// checkHello rejects foreign clients, and fills in what a client needs to choose its cluster.
func (r *Replica) checkHello(cc *clientConn, w *protocol.Welcome, capacityErr error) error {
	h := &cc.hello
	authorized, err := cc.checkAdmission(w, capacityErr) // an authorized client still gets an error if this node is not ready
	if err == nil {
		err = r.limitRemoteClient(cc, w)
	}
	if err == nil {
		err = r.checkQuorum()
	}
	if err == nil {
		err = r.ensureClusterID(cc.ctx)
	}
	id := r.local.ClusterIdentity()
	w.ClusterID, w.ParentClusterID = protocol.FormatID(id.ID), protocol.FormatID(id.Parent) // the parent is the cluster whose backup was restored
	if w.Foreign = r.isForeign(cc, h.Cluster, h.Secret, h.Client != 0 /* returning */); !w.Foreign {
		return err
	}
	if h.Attempt != 0 { // older releases do not send Attempt
		// The client decides for itself whether to switch clusters, and then returns as a new client.
		w.WouldAccept = err == nil
		return cmp.Or(err, errForeignClient)
	}
	r.Mu.Lock()
	waitedEnough := authorized && r.history.recordForeignHello(protocol.ClientKey(cc.caller.Name, h.Secret), min(h.TTL, limits.MaxClientTTL), r.Uptime())
	r.Mu.Unlock()
	if waitedEnough && err == nil {
		return nil
	}
	// An older client switches to any cluster that it sees in a welcome, unless the welcome carries a rejection.
	// Busy is the kind of rejection that reports a temporary condition.
	if err = cmp.Or(err, errForeignClient); w.Rejection.Err() == nil {
		w.Rejection = protocol.Rejection{Busy: err.Error()}
	}
	return err
}

// chooseClientNumber returns the number to put in the Enroll command that registers the client, or 0 to let the state
// machine take the number from its counter. The client gets a higher number than it had before, here or in another
// cluster. With the same number, it would mistake this cluster's renewals for those of its old sessions.
func (r *Replica) chooseClientNumber(g *serverGroup, previous uint64) (toPropose uint64, err error) {
	g.Machine.View(func(state lockfsm.View) {
		// NextClient starts at the state machine's counter and skips the numbers that are in use. next is the first
		// free number. Its second result is 0 if it skipped none, and equals next otherwise.
		var next uint64
		if next, toPropose = state.NextClient(); next > previous {
			return
		}
		// Whatever previous number a client reports, leave free the upper half of the numbers that the cluster's log
		// format (feature level) allows.
		if limit := sessions.FirstClient + (wire.MaxClientNumber(state.FeatureLevel())-sessions.FirstClient)/2; previous > limit {
			err = fmt.Errorf("%w: former client number %d: must be at most %d", protocol.ErrMalformed, previous, limit)
			return
		}
		for toPropose = previous + 1; !state.Registry().Present(toPropose).IsZero(); toPropose++ {
		}
	})
	return toPropose, err
}

// confirmCluster checks a client that connects to a slot (a shard of the in-memory fast tier). It returns
// errForeignClient if the client is foreign, and otherwise sends it a confirmation.
func (r *Replica) confirmCluster(cc *clientConn, h *protocol.SlotHello) error {
	cluster, secret := h.Cluster, h.Secret
	h.Cluster, h.Secret = nil, nil // the slot's owner does not need these
	switch {
	case cluster == nil: // an older client names none, and a SlotOpen relies on its connection
		return nil
	case r.isForeign(cc, cluster, secret, true /* returning */):
		return errForeignClient
	}
	v := protocol.SlotHelloResponse{ClusterRef: r.clusterRef(), Replica: r.ReplicaID(), Owners: r.cfg.Slots.LikelyOwners(), Revision: protocol.Revision}
	return cc.stream.Send(protocol.JSONFrame(protocol.FrameCluster, v))
}
