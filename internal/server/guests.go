package server

import (
	"fmt"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session/quota"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/sessions"
)

// A guest is to whom the clients belong that share their bounds: see link.Caller. Env.Mu guards all of it.
type guest struct {
	name       string
	links      int
	relayed    int // links to slots
	served     int // hosted sessions that were served here
	opened     int // of these, those that were opened here
	enrolments *rate.Limiter
	quotas     *quota.Set // nil if there are none

	most  int           // locks, waits and sessions that its clients may have, all together
	spare int           // how many more they may ask for until these are counted again
	again time.Duration // not before
}

func (g *guest) newTally() tally {
	return tally{guest: g, quotas: g.quotas, applied: make(map[int]uint64), account: g.quotas.NewAccount()}
}

const (
	// maxGuestUse is how many locks, waits and sessions the clients of a guest may have through one replica, unless a quota of
	// theirs for all names allows more.
	maxGuestUse = 1 << 22
	// FewSessions is how many sessions a client may open although its guest has too much of all.
	FewSessions = 16
)

// enter finds room for a client. If there is none, whoever has most clients here loses one, which goes on through
// another replica.
func (s *served) enter() error {
	srv := s.srv
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	g := srv.guestLocked(s.caller)
	if srv.linked >= s.caller.MaxClients {
		most := g
		for _, other := range srv.guests {
			if other.links > most.links {
				most = other
			}
		}
		if most.links <= g.links+1 {
			return ErrFull
		}
		for _, other := range srv.served {
			if other.guest == most && other.ctx.Err() == nil {
				other.end(ErrFull)
				break
			}
		}
	}
	srv.linked++
	g.links++
	s.tally = g.newTally()
	return nil
}

// guestLocked returns to whom a caller belongs. Env.Mu is held.
func (srv *Server) guestLocked(c *link.Caller) *guest {
	name := c.Guest()
	g := srv.guests[name]
	if g == nil {
		given, _ := c.Quotas.([]locktype.Quota)
		g = &guest{
			name: name, enrolments: rate.NewLimiter(MaxEnrolments, EnrolmentBurst), quotas: quota.New(srv.Now, given),
			most: maxGuestUse / srv.cfg.Slot.parts(),
		}
		for _, q := range given {
			if q.Prefix == "" && !q.PerSession {
				g.most = max(g.most, q.Holds)
			}
		}
		if srv.guests == nil {
			srv.guests = make(map[string]*guest)
		}
		srv.guests[name] = g
	}
	return g
}

// leave gives back what the client had of this replica.
func (s *served) leave() {
	srv := s.srv
	for _, g := range srv.groups {
		if g.HasSessions(s.id.Replica, s.id.Epoch) { // a client that shuts down closes them first
			srv.local.Holder.CountBrokenLink()
			break
		}
	}
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	if srv.served[s.id.Replica] == s {
		delete(srv.served, s.id.Replica)
	}
	if s.guest == nil {
		return
	}
	s.clear()
	srv.linked--
	s.guest.links--
	srv.forgetGuestLocked(s.guest)
}

// forgetGuestLocked forgets a guest of whom nothing is left here. Env.Mu is held.
func (srv *Server) forgetGuestLocked(g *guest) {
	if g.links+g.relayed+g.served+g.opened > 0 {
		return
	}
	srv.Clock.AfterFunc(EnrolmentBurst/MaxEnrolments*time.Second, func() { // whoever comes back before has used up what it had
		srv.Mu.Lock()
		defer srv.Mu.Unlock()
		if g.links+g.relayed+g.served+g.opened == 0 && srv.guests[g.name] == g {
			delete(srv.guests, g.name)
		}
	})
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
			more += len(c.More.Names)
		}
	}
	if s.full = nil; opens+more > 0 {
		s.full = s.srv.spend(s.guest, opens+more)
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

// spend reports whether the clients of a guest may ask for some more. What they have is counted when as much was asked for as
// there was room for at the last count, so an acquire costs next to nothing.
func (srv *Server) spend(g *guest, more int) error {
	srv.Mu.Lock()
	if now := srv.Trust(); g.spare < more && now >= g.again {
		srv.Mu.Unlock()
		used := srv.countUse(g)
		srv.Mu.Lock()
		g.spare, g.again = g.most-used, now+time.Second
	}
	defer srv.Mu.Unlock()
	if g.spare < more {
		return &locktype.QuotaError{Quota: locktype.Quota{Holds: g.most}, Bound: locktype.QuotaHolds, Names: more}
	}
	g.spare -= more
	return nil
}

// countUse counts the locks, waits and sessions of a guest's clients.
func (srv *Server) countUse(g *guest) (used int) {
	var clients []sessions.ID
	srv.Mu.Lock()
	for _, s := range srv.served {
		if s.guest == g {
			clients = append(clients, s.id)
		}
	}
	for client, u := range srv.hosted {
		if u.guest == g {
			clients = append(clients, sessions.ID{Replica: client, Epoch: wire.HostedEpoch})
		}
	}
	srv.Mu.Unlock()
	for _, of := range srv.groups {
		of.Machine.View(func(state lockfsm.View) {
			for _, id := range clients {
				if p := state.Registry().Process(id.Replica, id.Epoch); p != nil {
					for s := range p.Sessions() {
						holds, waits := state.Counts(s.ID)
						used += 1 + holds + waits
					}
				}
			}
		})
	}
	return used
}
