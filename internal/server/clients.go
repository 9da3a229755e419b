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

// A clientLocation records the replica to which a client is connected.
type clientLocation struct {
	replica uint64
	since   time.Time // when the client connected; zero if that was before this replica learned of the client
}

// Clients returns the clients that are enrolled (registered) in the cluster, ordered by ID (client number).
func (r *Replica) Clients(ctx context.Context) ([]locktype.ClientInfo, error) {
	live, err := r.reader.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	all := r.describeClients()
	for _, s := range live {
		client := s.Replica // clients and replicas share one ID space, so a Replica field can hold a client number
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

// updateLocationsLocked updates r.locations from an effect (a result of an applied log entry). The caller must hold
// r.Mu.
func (r *Replica) updateLocationsLocked(e *lockfsm.Effect) {
	const unknownReplica = 0
	client := e.Session.Replica
	switch {
	case e.Kind == lockfsm.ClientRegistered && e.Cause == lockfsm.NoCause:
		r.setLocationLocked(client, unknownReplica)
	case e.Kind == lockfsm.ClientConnected:
		replica := e.N
		r.setLocationLocked(client, replica)
	case e.Kind == lockfsm.ClientForgotten:
		delete(r.locations, client)
	}
}

// setLocationLocked records that a client is connected to a replica, or to an unknown one if replica is 0. The caller
// must hold r.Mu.
func (r *Replica) setLocationLocked(client, replica uint64) {
	location, known := r.locations[client]
	if !known {
		r.rememberClientKeyLocked(client)
	}
	if known && location.replica != replica {
		location.since = r.Clock.Now().Round(0)
	}
	location.replica = replica
	r.locations[client] = location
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
			client := p.Replica
			location := r.locations[client]
			if self := r.ReplicaID(); r.conns[client] != nil && location.replica != self {
				location = clientLocation{replica: self} // the log does not show the new connection yet
			}
			c := locktype.ClientInfo{ID: client, TTL: p.TTL, Replica: location.replica, LinkedAt: location.since}
			if renewed, ok := r.groups[0].RenewedAtLocked(client, p.Epoch); ok {
				c.RenewedAt = renewed.Round(0)
			}
			all = append(all, c)
		}
	})
	return all
}
