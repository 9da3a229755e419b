package quorumlock

import (
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/peer"
)

// assess says what follows from the voters: ready is whether this replica ever was, and silent whether it has missed a leader
// for long, since when.
func assess(voters []ReplicaHealth, ready, silent bool, since, now time.Time) Health {
	lost := slices.DeleteFunc(slices.Clone(voters), func(r ReplicaHealth) bool { return r.Reachable })
	slices.SortStableFunc(lost, func(a, b ReplicaHealth) int { return a.LastContact.Compare(b.LastContact) })
	h := Health{Replicas: voters, Voters: len(voters), Reachable: len(voters) - len(lost)}
	majority := min(h.Voters/2+1, h.Voters)
	h.Spare = max(h.Reachable-majority, 0)
	h.Summary = fmt.Sprintf("%d of %d voters reachable", h.Reachable, h.Voters)
	survives := fmt.Sprintf(", the loss of %d more is survived", h.Spare)
	if h.Spare == 0 {
		survives = ", the loss of one more is not survived"
	}
	switch {
	case !ready && (!silent || h.Voters == 0):
		h.Level, survives = HealthStarting, ""
	case h.Reachable < majority:
		h.Level, h.Since, survives = HealthNoMajority, lost[h.Voters-majority].LastContact, ""
	case silent:
		h.Level, h.Since, survives = HealthNoMajority, since, ", but no leader answers"
	case len(lost) == 0:
		h.Level = HealthOK
	case h.Spare > 0:
		h.Level, h.Since = HealthDegraded, lost[0].LastContact
	default:
		h.Level, h.Since = HealthCritical, lost[h.Voters-majority-1].LastContact
	}
	h.Summary += survives
	for _, r := range lost {
		h.Summary += "; " + describeLost(&r, now)
	}
	return h
}

// describeLost says what is wrong with a replica that is lost.
func describeLost(r *ReplicaHealth, now time.Time) string {
	text := fmt.Sprintf("replica %d at %s", r.ID, peer.Printable(r.Address))
	switch ago := now.Sub(r.LastContact).Round(time.Second); {
	case r.LastContact.IsZero() && r.Err == nil:
		text += " not heard yet"
	case !r.LastContact.IsZero() && ago > 0:
		text += fmt.Sprintf(" not heard for %v", ago)
	}
	if r.Err != nil {
		text += ": " + peer.Printable(r.Err.Error())
	}
	return text
}

// A healthSource is what healthLoop observes: a replica or a client.
type healthSource interface {
	// poll returns the present health.
	poll() Health
	// warnNoMajority logs that nothing can be locked.
	warnNoMajority(h *Health)
	// available is called after each poll that found a quorum.
	available()
}

// healthLoop logs which voters are lost and come back, and at growing intervals that there is no majority.
func healthLoop(n *env, source healthSource) {
	patience := n.patience()
	lost := make(map[uint64]bool)
	pause, next := patience, time.Duration(0)
	for before := n.age(); n.later(patience / 3); before = n.age() {
		if n.age()-before > patience && !n.later(n.ElectionTimeout) { // this process was stopped, and the others could not be heard
			return
		}
		h := source.poll()
		if h.Level == HealthNoMajority || h.Level == HealthStarting && h.Voters == 0 && n.age() >= patience {
			if n.age() >= next {
				source.warnNoMajority(&h)
				next, pause = n.age()+pause, min(2*pause, 10*time.Minute)
			}
			continue
		}
		if next > 0 && h.Level != HealthStarting {
			n.log.Info("a majority answers again")
			next, pause = 0, patience
		}
		if h.Level == HealthStarting {
			continue // the others may be slower to start
		}
		for _, r := range h.Replicas {
			switch {
			case !r.Reachable && !lost[r.ID]:
				n.log.Warn("replica lost", "replica", r.ID, "health", h.String())
			case r.Reachable && lost[r.ID]:
				n.log.Info("replica back", "replica", r.ID, "health", h.String())
			}
			lost[r.ID] = !r.Reachable
		}
		source.available()
	}
}
