package quorumlock

import (
	"fmt"
	"time"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// A guest is to whom the clients belong that share their bounds: see link.Caller. n.mu guards all of it.
type guest struct {
	name       string
	links      int
	relayed    int // links to slots
	served     int // hosted sessions that were served here
	opened     int // of these, those that were opened here
	enrolments *rate.Limiter
	quotas     *quotas // nil if there are none

	most  int           // locks, waits and sessions that its clients may have, all together
	spare int           // how many more they may ask for until these are counted again
	again time.Duration // not before
}

const (
	// maxGuestUse is how many locks, waits and sessions the clients of a guest may have through one replica, unless a quota of
	// theirs for all names allows more.
	maxGuestUse = 1 << 22
	// fewSessions is how many sessions a client may open although its guest has too much of all.
	fewSessions = 16
)

// enter finds room for a client. If there is none, whoever has most clients here loses one, which goes on through
// another replica.
func (s *served) enter() error {
	n := s.n
	n.mu.Lock()
	defer n.mu.Unlock()
	g := n.guestLocked(s.caller)
	if n.linked >= s.caller.MaxClients {
		most := g
		for _, other := range n.guests {
			if other.links > most.links {
				most = other
			}
		}
		if most.links <= g.links+1 {
			return errFull
		}
		for _, other := range n.served {
			if other.guest == most && other.ctx.Err() == nil {
				other.end(errFull)
				break
			}
		}
	}
	n.linked++
	g.links++
	s.tally = g.newTally()
	return nil
}

// guestLocked returns to whom a caller belongs. n.mu is held.
func (n *server) guestLocked(c *link.Caller) *guest {
	name := c.Guest()
	g := n.guests[name]
	if g == nil {
		given, _ := c.Quotas.([]Quota)
		g = &guest{name: name, enrolments: rate.NewLimiter(maxEnrolments, enrolmentBurst), quotas: newQuotas(n.now, given), most: maxGuestUse / n.cfg.slot.parts()}
		for _, q := range given {
			if q.Prefix == "" && !q.PerSession {
				g.most = max(g.most, q.Holds)
			}
		}
		if n.guests == nil {
			n.guests = make(map[string]*guest)
		}
		n.guests[name] = g
	}
	return g
}

func (g *guest) newTally() tally {
	return tally{guest: g, quotas: g.quotas, applied: make(map[int]uint64), account: g.quotas.ofSession()}
}

// leave gives back what the client had of this replica.
func (s *served) leave() {
	n := s.n
	for _, g := range n.groups {
		if g.hasSessions(s.id.Replica, s.id.Epoch) { // a client that shuts down closes them first
			n.local.holder.unlinked()
			break
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.served[s.id.Replica] == s {
		delete(n.served, s.id.Replica)
	}
	if s.guest == nil {
		return
	}
	s.clear()
	n.linked--
	s.guest.links--
	n.forgetGuestLocked(s.guest)
}

// forgetGuestLocked forgets a guest of whom nothing is left here. n.mu is held.
func (n *server) forgetGuestLocked(g *guest) {
	if g.links+g.relayed+g.served+g.opened > 0 {
		return
	}
	n.clk.AfterFunc(enrolmentBurst/maxEnrolments*time.Second, func() { // whoever comes back before has used up what it had
		n.mu.Lock()
		defer n.mu.Unlock()
		if g.links+g.relayed+g.served+g.opened == 0 && n.guests[g.name] == g {
			delete(n.guests, g.name)
		}
	})
}

// parts is into how many what a guest may use up is divided: of one in each slot of the tier, or one.
func (t *slotTerm) parts() int {
	if t == nil {
		return 1
	}
	return fastSlots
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
		s.full = s.n.spend(s.guest, opens+more)
	}
	if opens == 0 {
		return nil
	}
	g.fsm.view(func(state lockfsm.View) {
		if p := state.Registry().Process(s.id.Replica, s.id.Epoch); p != nil {
			opens += p.Len()
		}
	})
	switch {
	case opens > 2*maxClientSessions: // this replica may have to see yet that the client has closed as many as it opens
		return fmt.Errorf("%w: %d sessions", errLink, opens)
	case s.full != nil && opens > fewSessions:
		return errFull // another replica may have room
	}
	return nil
}

// spend reports whether the clients of a guest may ask for some more. What they have is counted when as much was asked for as
// there was room for at the last count, so an acquire costs next to nothing.
func (n *server) spend(g *guest, more int) error {
	n.mu.Lock()
	if now := n.trust(); g.spare < more && now >= g.again {
		n.mu.Unlock()
		used := n.countUse(g)
		n.mu.Lock()
		g.spare, g.again = g.most-used, now+time.Second
	}
	defer n.mu.Unlock()
	if g.spare < more {
		return &QuotaError{Quota: Quota{Holds: g.most}, Bound: QuotaHolds, Names: more}
	}
	g.spare -= more
	return nil
}

// countUse counts the locks, waits and sessions of a guest's clients.
func (n *server) countUse(g *guest) (used int) {
	var clients []sessions.ID
	n.mu.Lock()
	for _, s := range n.served {
		if s.guest == g {
			clients = append(clients, s.id)
		}
	}
	for client, u := range n.hosted {
		if u.guest == g {
			clients = append(clients, sessions.ID{Replica: client, Epoch: wire.HostedEpoch})
		}
	}
	n.mu.Unlock()
	for _, of := range n.groups {
		of.fsm.view(func(state lockfsm.View) {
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
