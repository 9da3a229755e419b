package server

import (
	"fmt"

	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// FewSessions is how many sessions a client may open although its tenant has reached its limit.
const FewSessions = 16

// enter finds room for a client. If there is none, whoever has most clients here loses one, which goes on through
// another replica.
func (s *served) enter() error {
	srv := s.srv
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	g := srv.tenants.GetLocked(s.caller)
	if srv.linked >= s.caller.MaxClients {
		most := g
		for _, other := range srv.tenants.AllLocked() {
			if other.Links > most.Links {
				most = other
			}
		}
		if most.Links <= g.Links+1 {
			return ErrFull
		}
		for _, other := range srv.served {
			if other.usage.Tenant == most && other.ctx.Err() == nil {
				other.end(ErrFull)
				break
			}
		}
	}
	srv.linked++
	g.Links++
	s.usage = g.NewUsage()
	return nil
}

// leave gives back what the client had of this replica.
func (s *served) leave() {
	srv := s.srv
	for _, g := range srv.groups {
		if g.HasSessions(s.id.Replica, s.id.Epoch) { // a client that shuts down closes them first
			srv.local.Manager.CountBrokenLink()
			break
		}
	}
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	if srv.served[s.id.Replica] == s {
		delete(srv.served, s.id.Replica)
		s.usage.Tenant.RemoveClientLocked(s.id)
	}
	if s.usage.Tenant == nil {
		return
	}
	s.usage.Clear()
	srv.linked--
	s.usage.Tenant.Links--
	srv.tenants.RemoveIfIdleLocked(s.usage.Tenant)
}

// weigh notes whether there is room for what an entry of the client asks for.
func (s *served) weigh(g *serverGroup, e *wire.Entry) error {
	opens, more := 0, 0
	for i := range e.Commands {
		switch c := &e.Commands[i]; c.Op {
		case wire.Open:
			opens++
		case wire.Acquire:
			more++
		case wire.Take, wire.Linger:
			more += len(c.Extras.Names)
		}
	}
	if s.full = nil; opens+more > 0 {
		s.full = s.srv.tenants.Spend(s.usage.Tenant, opens+more)
	}
	if opens == 0 {
		return nil
	}
	g.Machine.View(func(state lockfsm.View) {
		if p := state.Registry().Process(s.id.Replica, s.id.Epoch); p != nil {
			opens += p.Len()
		}
	})
	switch {
	case opens > 2*limits.MaxClientSessions: // this replica may have to see yet that the client has closed as many as it opens
		return fmt.Errorf("%w: %d sessions", protocol.ErrMalformed, opens)
	case s.full != nil && opens > FewSessions:
		return ErrFull // another replica may have room
	}
	return nil
}
