package quorumlock

import (
	"context"

	"golang.org/x/time/rate"

	"github.com/quorumlock/quorumlock/internal/link"
)

// This file shows the tests in other packages what the API hides. Nothing else calls it.

// An guestUse is what a replica counts for the clients and hosted sessions of one name.
type guestUse struct {
	Links      int
	Quotas     []struct{ Claims, Waiters int } // the use of each quota that they share
	Enrolments *rate.Limiter
}

// probeGuests are the guests of a replica, by name.
func probeGuests(n *server) map[string]guestUse {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := make(map[string]guestUse)
	for name, g := range n.guests {
		all[name] = guestUse{Links: g.links, Quotas: probeShared(g.quotas), Enrolments: g.enrolments}
	}
	return all
}

// probeBoundGuests sets how many locks, waits and sessions each present guest of a replica may have, in place of maxGuestUse.
func probeBoundGuests(n *server, most int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, g := range n.guests {
		g.most, g.spare, g.again = most, 0, 0
	}
}

// probeOpenQuestions are the questions with many answers that a replica keeps for its clients.
func probeOpenQuestions(n *server) (kept []question) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.served {
		for _, a := range s.streams {
			kept = append(kept, a.question)
		}
	}
	return kept
}

// probeOpenHosted does what a call does that has found its hosted session unknown in a slot.
func probeOpenHosted(ctx context.Context, n *server, q *hostedQuestion) error {
	return hosting{n, &link.Caller{MaxClients: 1000}}.openInSlot(ctx, q)
}
