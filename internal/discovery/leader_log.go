package discovery

import (
	"log/slog"

	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

// logVoterChanges logs each voter that was added or removed. Only the leader does so, which gives the logs of all
// instances together one line for each change.
func (l *leadership) logVoterChanges(before, after *report.Cluster) {
	in := l.in
	oldVoters := before.Voters()
	newVoters := after.Voters()
	for _, m := range before.Members {
		if _, stays := newVoters[m.ID]; !m.Voting || stays {
			continue
		}
		why := "the previous leader or an operator has removed it"
		if l.lastRemoval.ID == m.ID {
			why = l.lastRemoval.Reason
		}
		in.Log.Info("voter removed", "instance", in.names.OfReplica(m.ID), "why", why, "voters", len(newVoters), "replica", m.ID)
	}
	for _, m := range after.Members {
		if _, hadVote := oldVoters[m.ID]; m.Voting && !hadVote {
			in.Log.Info("voter added", "instance", in.names.Of(m.Address), "voters", len(newVoters), "replica", m.ID)
		}
	}
}

// logFailure logs a step that has failed. A step often fails until a new replica has caught up, so only failures that
// persist are logged above Debug.
func (l *leadership) logFailure(s plan.Step, err error) {
	in := l.in
	level, isDue := l.failing.Advance()
	if !isDue {
		level = slog.LevelDebug
	}
	in.Log.Log(in.Ctx, level, "a change of the members has failed: trying again",
		"replica", s.ID, "address", s.Address, "instance", in.names.Of(s.Address), "err", err)
}
