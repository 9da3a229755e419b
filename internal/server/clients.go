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

// A linkedTo is the replica through which a client speaks.
type linkedTo struct {
	to    uint64
	since time.Time // zero if it did so before this replica heard of it
}

// Clients returns the clients that the cluster knows, in the order of their numbers.
func (srv *Replica) Clients(ctx context.Context) ([]locktype.ClientInfo, error) {
	live, err := srv.reader.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	all := srv.describeClients()
	for _, s := range live {
		i, found := slices.BinarySearchFunc(all, s.Replica, func(c locktype.ClientInfo, id uint64) int { return cmp.Compare(c.ID, id) })
		if !found {
			continue
		}
		c := &all[i]
		c.Owner = cmp.Or(c.Owner, s.Owner)
		c.Sessions, c.Holds, c.Waits = c.Sessions+1, c.Holds+s.Holds, c.Waits+s.Waits
	}
	return all, nil
}

// noteRouteLocked follows what an effect says of the links of clients. Env.Mu is held.
func (srv *Replica) noteRouteLocked(e *lockfsm.Effect) {
	switch {
	case e.Kind == lockfsm.Enrolled && e.Cause == 0:
		srv.linkedLocked(e.Session.Replica, 0)
	case e.Kind == lockfsm.Linked:
		srv.linkedLocked(e.Session.Replica, e.N)
	case e.Kind == lockfsm.ClientForgotten:
		delete(srv.routes, e.Session.Replica)
	}
}

// linkedLocked notes through which replica a client speaks. Env.Mu is held.
func (srv *Replica) linkedLocked(client, to uint64) {
	if srv.routes == nil {
		srv.routes = make(map[uint64]linkedTo)
	}
	now, known := srv.routes[client]
	if !known {
		srv.rememberLocked(client)
	}
	if known && now.to != to {
		now.since = srv.Clock.Now().Round(0)
	}
	now.to = to
	srv.routes[client] = now
}

// describeClients tells which clients the group knows, without their sessions.
func (srv *Replica) describeClients() (all []locktype.ClientInfo) {
	srv.groups[0].Machine.View(func(state lockfsm.View) {
		srv.Mu.Lock()
		defer srv.Mu.Unlock()
		for p := range state.Registry().Processes() {
			if !wire.IsClient(p) {
				continue
			}
			l := srv.routes[p.Replica]
			if self := srv.ReplicaID(); srv.served[p.Replica] != nil && l.to != self {
				l = linkedTo{to: self} // the others are told in a moment
			}
			c := locktype.ClientInfo{ID: p.Replica, TTL: p.TTL, Replica: l.to, LinkedAt: l.since}
			if renewed, ok := srv.groups[0].RenewedAtLocked(p.Replica, p.Epoch); ok {
				c.RenewedAt = renewed.Round(0)
			}
			all = append(all, c)
		}
	})
	return all
}
