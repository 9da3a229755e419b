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
// recovers, and calls warn at growing intervals while there is no quorum. warn is nil if another part of the node logs outages.
// hasShutDown reports whether a voter has announced its shutdown. It may be nil if the reports list no voters.
func LogChanges(e *proc.Env, sleep func(time.Duration) bool, poll func() Report, warn func(Report), hasShutDown func(id uint64) bool) {
	unreachableTimeout := e.UnreachableTimeout()
	voters := voterLog{Env: e, hasShutDown: hasShutDown, absent: make(map[uint64]absence)}
	warnBackoff, nextWarning := backoff.Exponential{Min: unreachableTimeout, Max: 10 * time.Minute}, time.Duration(0)
	for before := e.Uptime(); sleep(unreachableTimeout / 3); before = e.Uptime() {
		if e.Uptime()-before > unreachableTimeout && !e.Sleep(e.ElectionTimeout) { // the process was suspended; give the peers time to make contact
			return
		}
		h := poll()
		if h.Level == locktype.HealthNoMajority || h.Level == locktype.HealthStarting && h.Voters == 0 && h.deployment != raft.WithDiscover && e.Uptime() >= unreachableTimeout {
			if e.Uptime() >= nextWarning {
				if warn != nil {
					warn(h)
				}
				nextWarning = e.Uptime() + warnBackoff.Next()
			}
			continue
		}
		if nextWarning > 0 && h.Level != locktype.HealthStarting {
			e.Log.Log(e.Ctx, proc.InfoIf(warn != nil), "a quorum is reachable again")
			nextWarning = 0
			warnBackoff.Reset()
		}
		if h.Level == locktype.HealthStarting {
			continue // the other replicas may be slower to start
		}
		for _, r := range h.Replicas {
			voters.update(r, h)
		}
	}
}

// restartAllowance is how long a voter may stay away after a clean shutdown before the log warns of it.
const restartAllowance = 5 * time.Minute

// A voterLog logs when a voter stops responding, and when it responds again. Alerts may match "replica lost" and
// "replica back", which a release has documented.
type voterLog struct {
	*proc.Env
	hasShutDown func(id uint64) bool
	absent      map[uint64]absence
}

type absence struct {
	since     time.Duration // uptime
	announced bool          // remembered, since a restart withdraws the notice before the voter counts as reachable
	warned    bool
}

func (l *voterLog) update(voter locktype.ReplicaHealth, h Report) {
	a, wasAbsent := l.absent[voter.ID]
	if voter.Reachable {
		if wasAbsent {
			l.Log.Info("replica back", "replica", voter.ID, "health", h.String(), "address", voter.Address)
		}
		delete(l.absent, voter.ID)
		return
	}
	if !wasAbsent {
		a.since = l.Uptime()
		a.announced = l.hasShutDown != nil && l.hasShutDown(voter.ID)
	}
	isExpected := a.announced && l.Uptime()-a.since < restartAllowance
	switch {
	case isExpected && !wasAbsent:
		l.Log.Info("replica shut down", "replica", voter.ID, "health", h.String(), "address", voter.Address)
	case !isExpected && !a.warned:
		l.Log.Warn("replica lost", "replica", voter.ID, "health", h.String(), "address", voter.Address)
		a.warned = true
	}
	l.absent[voter.ID] = a
}

// WarnNoQuorum logs that no lock can be acquired.
func WarnNoQuorum(log *slog.Logger, r Report) {
	log.Warn("nothing can be locked", "health", r.String(), "next_step", r.NextStep())
}
