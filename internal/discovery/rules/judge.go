package rules

import (
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

// judge decides whether the reports allow a new cluster. There is one report for each listed address, and the founder's
// comes first. stuck is how long a quorum of voters that all answer gets to elect a leader.
func judge(reports []*report.Report, stuck time.Duration) Verdict {
	own := reports[0]
	for _, r := range reports {
		switch {
		case r.Obstacle != "": // rules 1 and 2, as DecideAgreement has applied them at the sender
			return Verdict{Unmet: ReportsAreJudged, Report: r}
		case r.Groups != own.Groups:
			return Verdict{Unmet: GroupsAgree, Report: r}
		case r.List != own.List: // rule 1
			return Verdict{Unmet: ListsAgree, Report: r}
		}
	}

	// The rest is for availability. A founding would be safe, but would end the locks of a cluster that may recover.
	for _, r := range reports {
		if r.Replica == nil || r.Quiet >= stuck {
			continue
		}
		answering := 0
		voters := r.Replica.Voters
		if len(voters) == 0 { // the replica is starting
			voters = r.Cluster.Voters()
		}
		for id := range voters {
			if slices.ContainsFunc(reports, func(host *report.Report) bool { return host.Hosts(r.Cluster, id) }) {
				answering++
			}
		}
		if 2*answering > len(voters) {
			return Verdict{Unmet: VotersHadTime, Responding: answering, Voters: len(voters)}
		}
	}
	return permit()
}
