package rules

import (
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// judge says why no cluster may be founded, or "" if one may. reports has one report for each listed address that
// responds, the founder's first. stuck is how long a quorum of voters that all answer gets to elect a leader.
func judge(reports []*report.Report, stuck time.Duration) string {
	own := reports[0]
	for _, r := range reports {
		switch {
		case r.Obstacle != "":
			return r.Name() + ": " + printable.Escape(r.Obstacle)
		case r.Groups != own.Groups:
			return fmt.Sprintf("Options.Groups is %d at %s and %d at %s: it must be the same", own.Groups, own.Name(), r.Groups, r.Name())
		case r.List != own.List:
			problem := fmt.Sprintf("the discovery lists differ: %s has %d addresses, and %s has %d", own.Name(), own.ListSize, r.Name(), r.ListSize)
			return health.Advise(problem, health.ListAdvice)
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
			return health.Advise(fmt.Sprintf("%d of %d voters respond, but have no leader", answering, len(voters)),
				fmt.Sprintf("Wait: they have %v to elect a leader, and then the instances bootstrap a new cluster", stuck))
		}
	}
	return ""
}
