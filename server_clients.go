package quorumlock

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// A linkedTo is the replica through which a client speaks.
type linkedTo struct {
	to    uint64
	since time.Time // zero if it did so before this replica heard of it
}

// linkedLocked notes through which replica a client speaks. n.mu is held.
func (g *group) linkedLocked(client, to uint64) {
	if g.index > 0 {
		return // the first group knows all
	}
	if g.linked == nil {
		g.linked = make(map[uint64]linkedTo)
	}
	now, known := g.linked[client]
	if !known {
		g.rememberLocked(client)
	}
	if known && now.to != to {
		now.since = g.n.clk.Now().Round(0)
	}
	now.to = to
	g.linked[client] = now
}

// describeClients tells which clients the group knows, without their sessions.
func (g *group) describeClients() (all []ClientInfo) {
	g.fsm.view(func(state lockfsm.View) {
		g.n.mu.Lock()
		defer g.n.mu.Unlock()
		for p := range state.Registry().Processes() {
			if !wire.IsClient(p) {
				continue
			}
			l := g.linked[p.Replica]
			if self := g.n.self.Replica; g.n.served[p.Replica] != nil && l.to != self {
				l = linkedTo{to: self} // the others are told in a moment
			}
			c := ClientInfo{ID: p.Replica, TTL: p.TTL, Replica: l.to, LinkedAt: l.since}
			if renewed, ok := g.monitor.RenewedAt(p.Replica, p.Epoch); ok {
				c.RenewedAt = renewed.Round(0)
			}
			all = append(all, c)
		}
	})
	return all
}
