package health

import (
	"log/slog"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// LogChanges polls until sleep reports that the node has stopped. It logs each voter that becomes unreachable or
// recovers, and calls warn at growing intervals while there is no quorum.
func LogChanges(e *proc.Env, sleep func(time.Duration) bool, poll func() Report, warn func(Report)) {
	unreachableTimeout := e.UnreachableTimeout()
	lost := make(map[uint64]bool)
	warnBackoff, nextWarning := backoff.Exponential{Min: unreachableTimeout, Max: 10 * time.Minute}, time.Duration(0)
	for before := e.Uptime(); sleep(unreachableTimeout / 3); before = e.Uptime() {
		if e.Uptime()-before > unreachableTimeout && !e.Sleep(e.ElectionTimeout) { // the process was suspended; give the peers time to make contact
			return
		}
		h := poll()
		if h.Level == locktype.HealthNoMajority || h.Level == locktype.HealthStarting && h.Voters == 0 && h.deployment != raft.WithDiscover && e.Uptime() >= unreachableTimeout {
			if e.Uptime() >= nextWarning {
				warn(h)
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
	}
}

// WarnNoQuorum logs that no lock can be acquired.
func WarnNoQuorum(log *slog.Logger, r Report) {
	log.Warn("nothing can be locked", "health", r.String(), "next_step", r.NextStep())
}
