package quorumlock

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// A linkedTo is the replica through which a client speaks.
type linkedTo struct {
	to    uint64
	since time.Time // zero if it did so before this replica heard of it
}

// Clients returns the clients that the cluster knows, in the order of their numbers.
func (n *server) Clients(ctx context.Context) ([]ClientInfo, error) {
	live, err := n.cfg.reader.Sessions(ctx)
	if err != nil {
		return nil, err
	}
	all := n.groups[0].describeClients()
	for _, s := range live {
		i, found := slices.BinarySearchFunc(all, s.Replica, func(c ClientInfo, id uint64) int { return cmp.Compare(c.ID, id) })
		if !found {
			continue
		}
		c := &all[i]
		c.Owner = cmp.Or(c.Owner, s.Owner)
		c.Sessions, c.Holds, c.Waits = c.Sessions+1, c.Holds+s.Holds, c.Waits+s.Waits
	}
	return all, nil
}

// noteRouteLocked follows what an effect says of the links of clients. n.mu is held.
func (g *serverGroup) noteRouteLocked(e *lockfsm.Effect) {
	switch {
	case e.Kind == lockfsm.Enrolled && e.Cause == 0:
		g.linkedLocked(e.Session.Replica, 0)
	case e.Kind == lockfsm.Linked:
		g.linkedLocked(e.Session.Replica, e.N)
	case e.Kind == lockfsm.Dropped:
		delete(g.n.routes, e.Session.Replica)
	}
}

// linkedLocked notes through which replica a client speaks. n.mu is held.
func (g *serverGroup) linkedLocked(client, to uint64) {
	if g.n.routes == nil {
		g.n.routes = make(map[uint64]linkedTo)
	}
	now, known := g.n.routes[client]
	if !known {
		g.rememberLocked(client)
	}
	if known && now.to != to {
		now.since = g.n.clk.Now().Round(0)
	}
	now.to = to
	g.n.routes[client] = now
}

// describeClients tells which clients the group knows, without their sessions.
func (g *serverGroup) describeClients() (all []ClientInfo) {
	g.fsm.view(func(state lockfsm.View) {
		g.n.mu.Lock()
		defer g.n.mu.Unlock()
		for p := range state.Registry().Processes() {
			if !wire.IsClient(p) {
				continue
			}
			l := g.n.routes[p.Replica]
			if self := g.n.ReplicaID; g.n.served[p.Replica] != nil && l.to != self {
				l = linkedTo{to: self} // the others are told in a moment
			}
			c := ClientInfo{ID: p.Replica, TTL: p.TTL, Replica: l.to, LinkedAt: l.since}
			if renewed, ok := g.renewedAtLocked(p.Replica, p.Epoch); ok {
				c.RenewedAt = renewed.Round(0)
			}
			all = append(all, c)
		}
	})
	return all
}
