package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
)

// While there is a leader, followers do not hear each other, so they cannot tell which of them are down. The
// leader can: behind its heartbeats it sends an account of all voters, once in an election timeout. An older
// version sends none, and ignores it.

// An account is what the leader of the first group says of the voters.
type account struct {
	by leadership
	at time.Time // when it came
	of map[uint64]contact
	// since is when accounts began to say that this replica is not heard. One may have waited to be read while this process was stopped,
	// so it takes two of different moments.
	since time.Time
}

// A contact is a raft.Contact in an account.
type contact struct {
	Ago time.Duration `json:"ago"`
	Err string        `json:"err,omitempty"`

	CatchingUp string        `json:"catching_up,omitempty"`
	RoundTrip  time.Duration `json:"round_trip,omitempty"`

	Delays *raft.DelayReport `json:"delays,omitempty"` // nil if it has reported none
}

// maxAccount bounds an account, in bytes: there are few voters, and few words are said of each.
const maxAccount = 64 << 10

// keepAccount makes the account of the voters anew while this replica leads. batchLink sends it.
func (r *Replica) keepAccount() {
	again := time.NewTicker(r.try)
	defer again.Stop()
	for {
		select {
		case <-again.C:
			r.announceSnapshots()
		case <-r.delays.news:
		case <-r.closing:
			return
		}
		s := r.shards[0]
		if leader, _ := s.Leader(); leader != r.id {
			r.carrier.account.Store(nil)
			r.carrier.echo.forget()
			continue
		}
		r.carrier.echo.expect(ids(s.Members()))
		all, reports := make(map[uint64]contact), r.Delays()
		for id, c := range r.LastContacts(ids(s.Members())) {
			told := contact{Ago: c.Ago, CatchingUp: c.CatchingUp, RoundTrip: c.RoundTrip}
			if c.Err != nil {
				told.Err = c.Err.Error()
			}
			if report, ok := reports[id]; ok {
				told.Delays = &report
			}
			all[id] = told
		}
		if text, err := json.Marshal(all); err == nil {
			r.carrier.account.Store(&text)
		}
	}
}

// accounts takes the account of another replica, if that one leads.
func (r *Replica) accounts(from uint64, text []byte) error {
	leader, term := r.shards[0].Leader()
	a := &account{by: leadership{leader, term}, at: time.Now()}
	if len(text) > maxAccount || json.Unmarshal(text, &a.of) != nil {
		return errForged
	}
	if a.of[r.id].Ago >= r.try {
		a.since = a.at
		if before := r.told.Load(); before != nil && before.by == a.by && !before.since.IsZero() {
			a.since = before.since
		}
	}
	if leader == from {
		r.told.Store(a)
	}
	for id, c := range a.of {
		if c.Delays != nil && id != r.id && from == r.shards[0].addressee() {
			r.delays.note(id, *c.Delays)
		}
	}
	return nil
}

// LastContacts returns what the leader says, if there is one. Otherwise it is what this replica has heard itself, and what the
// last leader had.
func (r *Replica) LastContacts(replicas []uint64) map[uint64]raft.Contact {
	leader, term := r.shards[0].Leader()
	follows := leader != 0 && leader != r.id && r.hears(leader)
	trouble, departed := r.peers.Unreachable(), r.Departed()
	told := r.told.Load()
	current := told != nil && told.by == leadership{leader, term}
	// After an outage of this replica the leader is heard before its next account, and the last one would blame the others.
	outdated := current && time.Since(told.at) >= 3*r.try
	if follows && told != nil && (!current || outdated) {
		told, current = told.losses(r.try), false
	}
	all := make(map[uint64]raft.Contact, len(replicas))
	for _, id := range replicas {
		said := told.contact(id)
		own := raft.Contact{Ago: r.peers.Heard(id), Err: reason(trouble[id])}
		if departed[id] && !peer.Rejected(trouble[id]) { // a goodbye follows a greeting, which clears earlier refusals
			own.Err = errDeparted
		}
		// A replica that is catching up may still count a voter that the leader has removed.
		removed := current && !told.lists(id) && (own.Err != nil || !told.lists(r.id))
		switch {
		case id == r.id && !(follows && r.missed(leader)):
			all[id] = raft.Contact{}
		case follows && id != leader && !removed && (current || own.Err == nil || outdated && errors.Is(own.Err, errNoAnswer)):
			all[id] = said
		default:
			if said.Ago >= 0 && (own.Ago < 0 || said.Ago < own.Ago) {
				own.Ago = said.Ago
			}
			if leader == r.id && own.Ago >= 0 {
				own.Ago = max(own.Ago, r.carrier.echo.silent(id))
			}
			if failing, err := r.peers.Undialable(id); err != nil && own.Ago >= 0 && failing > max(own.Ago, r.try) { // it is heard, but cannot be answered
				own.Ago, own.Err = failing, cmp.Or(own.Err, reason(err))
			}
			if own.Err == nil && own.Ago >= 3*peer.BaseTimeout(r.try) && r.peers.OutboundOnly(id) {
				own.Err = errOutboundOnly
			}
			all[id] = own
		}
		c := all[id]
		if c.CatchingUp = r.carrier.snapshots.progress(id, r.try); c.CatchingUp == "" && follows && current {
			c.CatchingUp = said.CatchingUp
		}
		if c.CatchingUp == "" && id == r.id && r.CatchingUp() { // from the leader of another group
			c.CatchingUp = "receiving a snapshot"
		}
		switch {
		case follows && id == r.id:
			c.RoundTrip = r.longRoundTrip(leader, r.try)
		case leader == r.id && id != r.id:
			c.RoundTrip = r.longRoundTrip(id, r.try)
		case !follows && id != r.id: // an election takes two round trips
			c.RoundTrip = r.longRoundTrip(id, r.try/2)
		}
		all[id] = c
	}
	return all
}

// longRoundTrip returns the round trip to a replica if it reaches a limit, and otherwise 0. Keepalives also wait for a
// processor at both ends, which is not the fault of the path.
func (r *Replica) longRoundTrip(id uint64, limit time.Duration) time.Duration {
	took := r.peers.LongRoundTrip(id)
	if took == 0 || took < limit+r.allowance(raft.ReadWaits)+raft.ReadWaits*r.Delays()[id].Scheduling {
		return 0
	}
	return took
}

// losses is what counts of an outdated account, or a former leader's, until the next one comes: whom nobody heard then. Others may have
// been heard since.
func (a *account) losses(try time.Duration) *account {
	lost := &account{at: a.at, of: make(map[uint64]contact)}
	for id, c := range a.of {
		if c.Ago >= try && time.Since(a.at) < 10*try { // a leader of an older version sends none
			lost.of[id] = c
		}
	}
	return lost
}

func (a *account) lists(id uint64) bool {
	_, ok := a.of[id]
	return ok
}

// contact returns what the account says of a replica, as of now.
func (a *account) contact(id uint64) raft.Contact {
	if a == nil {
		return raft.Contact{Ago: -1}
	}
	said, ok := a.of[id]
	if !ok {
		return raft.Contact{Ago: -1}
	}
	c := raft.Contact{Ago: said.Ago, CatchingUp: peer.Printable(said.CatchingUp), RoundTrip: said.RoundTrip}
	if c.Ago >= 0 {
		c.Ago += time.Since(a.at)
	}
	if said.Err != "" {
		c.Err = errors.New(peer.Printable(said.Err))
	}
	return c
}

// missed reports whether a leader has not heard this replica for an election timeout, although this one hears the leader:
// the link between them works one way only, and nothing that this replica proposes arrives.
func (r *Replica) missed(by uint64) bool {
	leader, term := r.shards[0].Leader()
	told := r.told.Load()
	return leader == by && told != nil && told.by == leadership{leader, term} && !told.since.IsZero() && told.at.Sub(told.since) >= r.try/2
}

// hears reports whether a replica was heard within an election timeout. In a starved process, messages wait to be read.
func (r *Replica) hears(replica uint64) bool {
	ago := r.peers.Heard(replica)
	return replica == r.id || ago >= 0 && ago < r.try+r.allowance(2)
}

var (
	errDeparted     = errors.New("it was shut down")
	errNoAnswer     = errors.New("no answer")
	errHungUp       = errors.New("it closed the connection")
	errOutboundOnly = errors.New("it can be dialled, but its own connections do not arrive")
)

// reason is the part of an error that says why a replica cannot be reached: which one it is and where stands
// beside it.
func reason(err error) error {
	var (
		number  syscall.Errno
		name    *net.DNSError
		refusal *peer.Refusal
		timeout net.Error
		dial    *peer.DialError
	)
	switch {
	case err == nil:
		return nil
	case errors.As(err, &refusal):
		return refusal
	case errors.As(err, &number):
		return number
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, &timeout) && timeout.Timeout():
		return errNoAnswer
	case errors.As(err, &name):
		return errors.New(name.Err) // such as "no such host"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return errHungUp
	case errors.As(err, &dial):
		return errors.New(strings.TrimPrefix(dial.Err.Error(), "peer: "))
	}
	return err
}
