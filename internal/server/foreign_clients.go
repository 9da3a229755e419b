package server

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A foreign client is a client of another cluster. This file contains the replica's checks for foreign clients. Package
// client has the matching checks for foreign replicas. See docs/design/clients.md for the reasoning.

var errForeignClient = errors.New("quorumlock: the client and this replica belong to different clusters")

// A replica remembers at least the latest maxKnownClients clients.
const maxKnownClients = 1 << 14

// A clientHistory holds what a replica knows about clients beyond the state machine. It identifies a client by its key,
// a hash of the client's name and secret. Replica.Mu guards it.
type clientHistory struct {
	recent, older map[[16]byte]bool // two generations of the keys of clients that have registered in this cluster
}

// addKnown records the key of a client of this cluster.
func (h *clientHistory) addKnown(key [16]byte) {
	if h.recent == nil || len(h.recent) >= maxKnownClients {
		h.older, h.recent = h.recent, make(map[[16]byte]bool)
	}
	h.recent[key] = true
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
	err := r.checkTakesClient(h)
	if err == nil {
		err = cc.checkAdmission(w, capacityErr)
	}
	if err == nil && !cc.caller.Instance {
		w.MaxTTL = r.cfg.MaxTTL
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
	// The client decides for itself whether to switch clusters, and then returns as a new client.
	w.WouldAccept = err == nil
	return cmp.Or(err, errForeignClient)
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
	case cluster == nil: // a SlotOpen relies on its connection
		return nil
	case r.isForeign(cc, cluster, secret, true /* returning */):
		return errForeignClient
	}
	v := protocol.SlotHelloResponse{ClusterRef: r.clusterRef(), Replica: r.ReplicaID(), Owners: r.cfg.Slots.LikelyOwners(), Revision: protocol.Revision}
	return cc.stream.Send(protocol.JSONFrame(protocol.FrameCluster, v))
}
