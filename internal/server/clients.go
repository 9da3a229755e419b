package server

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
)

// A clientRoute records the replica to which a client is connected.
type clientRoute struct {
	replica uint64
	since   time.Time // when the client connected; zero if that was before this replica learned of the client
}

// Clients returns the clients that are registered in the cluster, ordered by ID (client number).
func (r *Replica) Clients(ctx context.Context) ([]locktype.ClientInfo, error) {
	live, err := r.reader.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	all := r.describeClients()
	for _, s := range live {
		client := s.Replica // in a client's session or process record, Replica holds the client number
		i, found := slices.BinarySearchFunc(all, client, func(c locktype.ClientInfo, id uint64) int { return cmp.Compare(c.ID, id) })
		if !found {
			continue
		}
		c := &all[i]
		c.Owner = cmp.Or(c.Owner, s.Owner)
		c.Sessions, c.Holds, c.Waits = c.Sessions+1, c.Holds+s.Holds, c.Waits+s.Waits
	}
	return all, nil
}

// updateRoutesLocked updates the routes from an effect (a result of an applied log entry). The caller must hold r.Mu.
func (r *Replica) updateRoutesLocked(e *lockfsm.Effect) {
	switch {
	case e.Kind == lockfsm.Enrolled && e.Cause == 0: // the client was registered without an error
		r.setRouteLocked(e.Session.Replica, 0 /* unknown replica */)
	case e.Kind == lockfsm.ClientConnected: // the client has connected to replica e.N
		r.setRouteLocked(e.Session.Replica, e.N)
	case e.Kind == lockfsm.ClientForgotten:
		delete(r.routes, e.Session.Replica)
	}
}

// setRouteLocked records that a client is connected to a replica, or to an unknown one if replica is 0. The caller must
// hold r.Mu.
func (r *Replica) setRouteLocked(client, replica uint64) {
	if r.routes == nil {
		r.routes = make(map[uint64]clientRoute)
	}
	route, hasRoute := r.routes[client]
	if !hasRoute {
		r.addToHistoryLocked(client)
	}
	if hasRoute && route.replica != replica {
		route.since = r.Clock.Now().Round(0)
	}
	route.replica = replica
	r.routes[client] = route
}

// describeClients returns the clients that the first Raft group knows, without the details of their sessions.
func (r *Replica) describeClients() (all []locktype.ClientInfo) {
	r.groups[0].Machine.View(func(state lockfsm.View) {
		r.Mu.Lock()
		defer r.Mu.Unlock()
		for p := range state.Registry().Processes() {
			if !wire.IsEnrolledClient(p) {
				continue
			}
			route := r.routes[p.Replica]
			if self := r.ReplicaID(); r.conns[p.Replica] != nil && route.replica != self {
				route = clientRoute{replica: self} // the log does not show the new connection yet
			}
			c := locktype.ClientInfo{ID: p.Replica, TTL: p.TTL, Replica: route.replica, LinkedAt: route.since}
			if renewed, ok := r.groups[0].RenewedAtLocked(p.Replica, p.Epoch); ok {
				c.RenewedAt = renewed.Round(0)
			}
			all = append(all, c)
		}
	})
	return all
}
