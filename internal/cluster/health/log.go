package health

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// A Source is the replica or client whose health LogChanges polls.
type Source interface {
	// Poll returns the current health.
	Poll() locktype.Health
	// WarnNoQuorum logs that no lock can be acquired.
	WarnNoQuorum(h *locktype.Health)
	// OnQuorum is called after each poll that found a quorum, once this process has finished starting.
	OnQuorum()
}

// LogChanges polls source until the node stops. It logs each voter that becomes unreachable or recovers, and warns at
// growing intervals while there is no quorum.
func LogChanges(e *proc.Env, source Source) {
	logLoop(e, source, func(d time.Duration) bool { return e.Sleep(d) })
}

// LogChangesAndSampleDelay is like LogChanges, but also measures the process's CPU scheduling delay at each poll. A
// client (a node without a replica) uses it, so that it needs no separate timer for that measurement.
func LogChangesAndSampleDelay(e *proc.Env, source Source) {
	logLoop(e, source, e.SleepAndSampleSparsely)
}

// logLoop implements LogChanges. sleep waits between polls, and returns false once the node has stopped.
func logLoop(e *proc.Env, source Source, sleep func(time.Duration) bool) {
	unreachableTimeout := e.UnreachableTimeout()
	lost := make(map[uint64]bool)
	warnBackoff, nextWarning := backoff.Exponential{Min: unreachableTimeout, Max: 10 * time.Minute}, time.Duration(0)
	for before := e.Uptime(); sleep(unreachableTimeout / 3); before = e.Uptime() {
		if e.Uptime()-before > unreachableTimeout && !e.Sleep(e.ElectionTimeout) { // the process was suspended; give the peers time to make contact
			return
		}
		h := source.Poll()
		if h.Level == locktype.HealthNoMajority || h.Level == locktype.HealthStarting && h.Voters == 0 && e.Uptime() >= unreachableTimeout {
			if e.Uptime() >= nextWarning {
				source.WarnNoQuorum(&h)
				nextWarning = e.Uptime() + warnBackoff.Next()
			}
			continue
		}
		if nextWarning > 0 && h.Level != locktype.HealthStarting {
			e.Log.Info("a quorum is reachable again")
			nextWarning = 0
			warnBackoff.Reset()
		}
		if h.Level == locktype.HealthStarting {
			continue // the other replicas may be slower to start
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
		source.OnQuorum()
	}
}
