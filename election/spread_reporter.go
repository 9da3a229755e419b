package election

import (
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/spread"
)

// reportInterval is the shortest time between two reports with the same state, and between two log lines. Each report is
// an entry in the cluster's log.
const reportInterval = time.Second

// A spreadReporter tells the other members and the operator how a member is doing.
type spreadReporter struct {
	*spreadCall
	membership *membership

	counted    quorumlock.SpreadStats // this member's part of the node's statistics
	state      spread.State           // of the last report
	text       string                 // the last report
	leading    int                    // as last logged
	reportedAt time.Time
}

// report updates the statistics, and publishes and logs what has changed. If it has put that off, it returns when to call
// it again.
func (r *spreadReporter) report(local spread.Local, leaderless []string, keys *keySet, now time.Time) (next time.Time) {
	leading, failing := keys.summary()
	r.updateStats(func(s *quorumlock.SpreadStats) {
		s.Keys = local.List.Len()
		s.Leaderless = len(leaderless)
		// A node may have several members with one prefix.
		s.Leading += leading - r.counted.Leading
		s.Failing += len(failing) - r.counted.Failing
	})
	r.counted = quorumlock.SpreadStats{Leading: leading, Failing: len(failing)}
	text := spread.Report{
		State:          local.State,
		Keys:           local.List.Len(),
		Failing:        len(failing),
		FailingKeys:    failing[:min(len(failing), spread.MaxNamedKeys)],
		Leaderless:     len(leaderless),
		LeaderlessKeys: leaderless[:min(len(leaderless), spread.MaxNamedKeys)],
	}.Encode()
	if text == r.text && leading == r.leading {
		return time.Time{}
	}
	if due := r.reportedAt.Add(reportInterval); local.State == r.state && now.Before(due) {
		return due
	}
	if leading != r.leading {
		r.log.Info("the keys of this process have changed", "running", leading, "listed", local.List.Len())
	}
	r.membership.publish(text)
	r.state = local.State
	r.text = text
	r.leading = leading
	r.reportedAt = now
	return time.Time{}
}
