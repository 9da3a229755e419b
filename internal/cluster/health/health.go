// Package health derives the health of a cluster from the reachability of its voters, and logs how that
// changes.
package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// Assess says what follows from the voters: ready is whether this replica ever was, and silent whether it has missed a leader
// for long, since when.
func Assess(voters []locktype.ReplicaHealth, ready, silent bool, since, now time.Time) locktype.Health {
	lost := slices.DeleteFunc(slices.Clone(voters), func(r locktype.ReplicaHealth) bool { return r.Reachable })
	slices.SortStableFunc(lost, func(a, b locktype.ReplicaHealth) int { return a.LastContact.Compare(b.LastContact) })
	h := locktype.Health{Replicas: voters, Voters: len(voters), Reachable: len(voters) - len(lost)}
	majority := min(h.Voters/2+1, h.Voters)
	h.Spare = max(h.Reachable-majority, 0)
	h.Summary = fmt.Sprintf("%d of %d voters reachable", h.Reachable, h.Voters)
	survives := fmt.Sprintf(", the cluster tolerates %d more failures", h.Spare)
	switch h.Spare {
	case 0:
		survives = ", one more failure loses quorum"
	case 1:
		survives = ", the cluster tolerates one more failure"
	}
	switch {
	case !ready && (!silent || h.Voters == 0):
		h.Level, survives = locktype.HealthStarting, ""
	case h.Reachable < majority:
		h.Level, h.Since, survives = locktype.HealthNoMajority, lost[h.Voters-majority].LastContact, ""
	case silent:
		h.Level, h.Since, survives = locktype.HealthNoMajority, since, ", but no leader answers"
	case len(lost) == 0:
		h.Level = locktype.HealthOK
	case h.Spare > 0:
		h.Level, h.Since = locktype.HealthDegraded, lost[0].LastContact
	default:
		h.Level, h.Since = locktype.HealthCritical, lost[h.Voters-majority-1].LastContact
	}
	h.Summary += survives
	for _, r := range lost {
		h.Summary += "; " + describeLost(&r, now)
	}
	return h
}

// describeLost says what is wrong with a replica that is lost.
func describeLost(r *locktype.ReplicaHealth, now time.Time) string {
	text := fmt.Sprintf("replica %d at %s", r.ID, peer.Printable(r.Address))
	switch ago := now.Sub(r.LastContact).Round(time.Second); {
	case r.LastContact.IsZero() && r.Err == nil:
		text += " not seen yet"
	case !r.LastContact.IsZero() && ago > 0:
		text += fmt.Sprintf(" unreachable for %v", ago)
	}
	if r.Err != nil {
		text += ": " + peer.Printable(r.Err.Error())
	}
	return text
}

// A Source is what Log observes: a replica or a client.
type Source interface {
	// Poll returns the present health.
	Poll() locktype.Health
	// WarnNoMajority logs that nothing can be locked.
	WarnNoMajority(h *locktype.Health)
	// Available is called after each poll that found a quorum.
	Available()
}

// Log logs which voters are lost and come back, and at growing intervals that there is no majority.
func Log(e *proc.Env, source Source) {
	logBetween(e, source, func(d time.Duration) bool { return e.Sleep(d) })
}

// LogAndSample is Log, and samples the scheduling delay each time that it wakes. So a client needs no wake-up for that.
func LogAndSample(e *proc.Env, source Source) { logBetween(e, source, e.SleepAndSample) }

func logBetween(e *proc.Env, source Source, sleep func(time.Duration) bool) {
	patience := e.LossTimeout()
	lost := make(map[uint64]bool)
	warnings, next := backoff.Exponential{Min: patience, Max: 10 * time.Minute}, time.Duration(0)
	for before := e.Age(); sleep(patience / 3); before = e.Age() {
		if e.Age()-before > patience && !e.Sleep(e.ElectionTimeout) { // this process was stopped, and the others could not be heard
			return
		}
		h := source.Poll()
		if h.Level == locktype.HealthNoMajority || h.Level == locktype.HealthStarting && h.Voters == 0 && e.Age() >= patience {
			if e.Age() >= next {
				source.WarnNoMajority(&h)
				next = e.Age() + warnings.Next()
			}
			continue
		}
		if next > 0 && h.Level != locktype.HealthStarting {
			e.Log.Info("a majority answers again")
			next = 0
			warnings.Reset()
		}
		if h.Level == locktype.HealthStarting {
			continue // the others may be slower to start
		}
		for _, r := range h.Replicas {
			switch {
			case !r.Reachable && !lost[r.ID]:
				e.Log.Warn("replica lost", "replica", r.ID, "health", h.String())
			case r.Reachable && lost[r.ID]:
				e.Log.Info("replica back", "replica", r.ID, "health", h.String())
			}
			lost[r.ID] = !r.Reachable
		}
		source.Available()
	}
}
