package server

import (
	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session/quota"
)

// A GuestUse is what a replica counts for the clients and hosted sessions of one name.
type GuestUse struct {
	Links      int
	Quotas     []struct{ Claims, Waiters int } // the use of each quota that they share
	Enrolments *rate.Limiter
}

// ProbeGuests are the guests of a replica, by name.
func ProbeGuests(srv *Replica) map[string]GuestUse {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	all := make(map[string]GuestUse)
	for name, g := range srv.tenants.AllLocked() {
		all[name] = GuestUse{Links: g.Links, Quotas: quota.ProbeShared(g.Quotas), Enrolments: g.Enrollments}
	}
	return all
}

// ProbeBoundGuests sets how many locks, waits and sessions each present guest of a replica may have.
func ProbeBoundGuests(srv *Replica, most int) {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	for _, g := range srv.tenants.AllLocked() {
		g.SetLimitLocked(most)
	}
}

// ProbeOpenQuestions are the questions with many answers that a replica keeps for its clients.
func ProbeOpenQuestions(srv *Replica) (kept []protocol.Query) {
	srv.Mu.Lock()
	defer srv.Mu.Unlock()
	for _, s := range srv.served {
		for _, a := range s.streams {
			kept = append(kept, a.question)
		}
	}
	return kept
}
