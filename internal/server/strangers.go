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

// A stranger is a client of another cluster. This file has how a replica tells it from its own, and internal/client/home.go
// how a client tells replicas apart. The argument is in docs/design/clients.md.

var errStranger = errors.New("quorumlock: this replica is of another cluster than the client")

const (
	// maxRemembered is how many of the latest clients a replica remembers at least, and maxProbations for how many
	// strangers it keeps the time.
	maxRemembered, maxProbations = 1 << 14, 1 << 16
	// A probation takes ProbationHellos hellos at least, and begins anew after ProbationGap without one.
	ProbationHellos, ProbationGap = 4, 15 * time.Second
)

// acquaintances are what a replica knows of clients that are not in the state. Env.Mu guards it.
type acquaintances struct {
	recent, older map[[16]byte]bool // keys that the log has enrolled
	probations    map[[16]byte]probation
	swept         time.Duration
}

// remember notes the key of a client of this cluster.
func (a *acquaintances) remember(key [16]byte) {
	if a.recent == nil || len(a.recent) >= maxRemembered {
		a.older, a.recent = a.recent, make(map[[16]byte]bool)
	}
	a.recent[key] = true
}

// knock notes a hello of a stranger, and reports whether it has found no replica of its own for a TTL. One that has
// found one stays there, and its probation lapses.
func (a *acquaintances) knock(key [16]byte, ttl, now time.Duration) bool {
	if now-a.swept > ProbationGap {
		a.swept = now
		maps.DeleteFunc(a.probations, func(_ [16]byte, p probation) bool { return now-p.last > ProbationGap })
	}
	p, ok := a.probations[key]
	if !ok && len(a.probations) >= maxProbations {
		return false
	}
	if !ok || now-p.last > ProbationGap {
		p = probation{first: now}
	}
	p.last, p.hellos = now, p.hellos+1
	if a.probations == nil {
		a.probations = make(map[[16]byte]probation)
	}
	a.probations[key] = p
	return p.hellos >= ProbationHellos && now-p.first >= ttl
}

// A probation is the time for which a stranger of an older version has kept coming back.
type probation struct {
	first, last time.Duration
	hellos      int
}

// rememberLocked remembers a client beyond its time in the state. The state machine's lock and Env.Mu are held.
func (srv *Replica) rememberLocked(client uint64) {
	registry := srv.groups[0].Machine.ViewLocked().Registry()
	if id := registry.Present(client); !id.IsZero() && id.Epoch != wire.ServiceEpoch {
		srv.acquaintances.remember(registry.Process(id.Replica, id.Epoch).Key)
	}
}

// isStranger reports whether a client may be of another cluster. home is the cluster that it asks for, if it names one. A
// client that returns and knows no id is judged by whether this log has seen its secret.
func (srv *Replica) isStranger(s *served, home *protocol.ClusterRef, secret []byte, returns bool) bool {
	switch {
	case home != nil && home.ID != "":
		return *home != srv.clusterRef()
	case home != nil && home.Name != srv.Cluster:
		return true
	case !returns:
		return false
	}
	key := keyOf(s.caller.Name, secret)
	if !srv.groups[0].Client(key).IsZero() {
		return false
	}
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	return !srv.acquaintances.recent[key] && !srv.acquaintances.older[key]
}

// screen implements role. It also fills in what the client needs to choose its cluster.
func (srv *Replica) screen(s *served, w *protocol.Welcome, full error) error {
	h := &s.hello
	allowed, err := s.authorize(w, full)
	if err == nil {
		err = srv.checkQuorum()
	}
	if err == nil {
		err = srv.identify(s.ctx)
	}
	id := srv.local.Identity()
	w.ID, w.Parent = protocol.FormatID(id.ID), protocol.FormatID(id.Parent)
	if w.Foreign = srv.isStranger(s, h.Cluster, h.Secret, h.Client != 0); !w.Foreign {
		return err
	}
	if h.Attempt != 0 { // it decides for itself, and comes back as a new client
		w.Healthy = err == nil
		return cmp.Or(err, errStranger)
	}
	srv.Mu.Lock()
	over := allowed && srv.acquaintances.knock(keyOf(s.caller.Name, h.Secret), min(h.TTL, limits.MaxClientTTL), srv.Age())
	srv.Mu.Unlock()
	if over && err == nil {
		return nil
	}
	// A client of an older version goes over to any cluster that it sees in a welcome, unless that has a refusal.
	if err = cmp.Or(err, errStranger); w.Rejection.Err() == nil {
		w.Rejection = protocol.Rejection{Busy: err.Error()}
	}
	return err
}

// clientNumber implements role. It returns what an Enrol must request for the client to get a higher number than it had, here or in another
// cluster. With the same number it would take this cluster's renewals for those of its sessions.
func (srv *Replica) clientNumber(g *serverGroup, former uint64) (request uint64, err error) {
	g.Machine.View(func(state lockfsm.View) {
		var next uint64
		if next, request = state.NextClient(); next > former {
			return
		}
		// Whatever a client claims, half of the numbers are left.
		if most := sessions.FirstClient + (wire.LastClient(state.Level())-sessions.FirstClient)/2; former > most {
			err = fmt.Errorf("%w: former client number %d: must be at most %d", protocol.ErrMalformed, former, most)
			return
		}
		for request = former + 1; !state.Registry().Present(request).IsZero(); request++ {
		}
	})
	return request, err
}

// vouch tells a client that wants a slot that this replica is of its cluster. It returns errStranger if it is not.
func (srv *Replica) vouch(s *served, h *protocol.SlotHello) error {
	home, secret := h.Cluster, h.Secret
	h.Cluster, h.Secret = nil, nil // they do not concern the owner
	switch {
	case home == nil: // of an older version
		return nil
	case srv.isStranger(s, home, secret, true):
		return errStranger
	}
	v := protocol.ClusterConfirmation{ClusterRef: srv.clusterRef(), Replica: srv.ReplicaID(), Owners: srv.cfg.Slots.LikelyOwners()}
	return s.stream.Send(protocol.JSONFrame(protocol.FrameCluster, v))
}
