package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/plan"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// This file finds out whether a cluster has fewer voters than its listed instances allow. The leader removes a voter that
// has failed, so the remaining voters alone look healthy.

// voteAllowance is how long a listed instance may go without a vote in an ordinary update. A new instance may first have
// to be proven, and an instance that has stopped stays in cached lists.
const voteAllowance = timing.ProvenAge + timing.MaxAnswerAge

// maxNamedInstances bounds the message about a large deployment.
const maxNamedInstances = 4

// votersFor returns the number of voters that so many healthy instances have.
func votersFor(instances int) int {
	largestOdd := (max(instances, 1) - 1) | 1
	return min(largestOdd, plan.MaxReplicas)
}

// A voteWait is the time for which a listed instance has had no vote, while the cluster had too few voters.
type voteWait struct {
	since      time.Duration // an uptime
	hasLeft    bool          // the instance has announced a shutdown in that time
	hasFailure bool          // it has failed in that time, which is no part of an ordinary update
}

// voteWaits has the waits by address. Each address has its own, since a long update always has some instance that starts
// or stops. Every instance keeps them, so that they outlast a change of the leader.
type voteWaits map[string]voteWait

// UpdateVoteWaits begins, continues and ends the waits.
func (v *View) UpdateVoteWaits() {
	before := v.voteWaits
	v.voteWaits = nil
	voters := slices.Collect(maps.Values(v.State.Cluster().Voters()))
	mayLackVoters := len(voters) < votersFor(len(v.State.List.Addresses))
	if !v.State.IsEstablished() || !mayLackVoters {
		return
	}
	v.voteWaits = make(voteWaits)
	for _, address := range v.State.List.Addresses {
		r := v.lastReport(address)
		isTooOldToHost := r != nil && r.Level < v.State.Observed.Level() // it has a warning of its own
		if slices.Contains(voters, address) || isTooOldToHost {
			continue
		}
		w, wasWaiting := before[address]
		beginsToLeave := r != nil && r.Leaving && !w.hasLeft
		if !wasWaiting || beginsToLeave {
			w.since = v.Env.Uptime()
			w.hasLeft = beginsToLeave
		}
		if r != nil && !r.Leaving {
			isLostReplica := r.Replica != nil && v.exchangeError(address) != nil
			w.hasFailure = w.hasFailure || isLostReplica || r.HostErr != ""
		}
		v.voteWaits[address] = w
	}
}

// lastReport returns the latest report of the instance at address, however old that is, or nil.
func (v *View) lastReport(address string) *report.Report {
	if p := v.State.Peers[address]; p != nil && address != v.State.Address() {
		return p.Report
	}
	return v.reportFrom(address)
}

// AddPlacement adds to a summary what only the leader knows of the instances, since only the leader hears from all.
func (v *View) AddPlacement(s *report.Summary) {
	v.UpdateVoteWaits()
	s.Shortfall = v.findShortfall()
	s.OnOneMachine = v.findQuorumOnOneMachine()
}

// findShortfall returns nil unless the cluster has too few voters for a reason other than an ordinary update.
func (v *View) findShortfall() *report.Shortfall {
	var broken, passedOver []string // both are overdue
	ready := 0                      // instances that could take a vote now
	for _, address := range slices.Sorted(maps.Keys(v.voteWaits)) {
		w := v.voteWaits[address]
		isOverdue := w.hasFailure || v.Env.Uptime()-w.since >= voteAllowance
		couldVote := v.couldVote(address)
		switch {
		case isOverdue && !couldVote:
			broken = append(broken, address)
		case isOverdue:
			passedOver = append(passedOver, address)
		case couldVote:
			ready++
		}
	}

	// The number of voters is odd, so one broken instance also costs a healthy instance its vote.
	voters := len(v.State.Cluster().Voters())
	named := broken
	instances := voters + len(broken) + len(passedOver) + ready
	if len(broken) == 0 {
		named = passedOver
		instances = voters + len(passedOver)
	}
	if len(named) == 0 || voters >= votersFor(instances) {
		return nil
	}

	s := &report.Shortfall{Wanted: votersFor(instances), Since: v.Env.Clock.Now(), Reason: v.describeNonVoters(named).String()}
	if last := v.State.Observed.Summary; last != nil && last.Shortfall != nil {
		s.Since = last.Shortfall.Since
	}
	return s
}

// couldVote reports whether the instance at address hosts a replica that has caught up, and is likely to stay.
// A new leader assumes so until it has called the instance.
func (v *View) couldVote(address string) bool {
	r := v.reportFrom(address)
	if r == nil {
		return v.exchangeError(address) == nil
	}
	hasCaughtUp := r.Follows(v.State.Cluster()) && r.Running()
	return hasCaughtUp && !r.Leaving && r.Crashes == 0
}

// describeNonVoters says why the instances at the addresses have no vote. The step and the details are those of
// the first problem.
func (v *View) describeNonVoters(addresses []string) health.Message {
	var all []health.Message
	var silent []string
	for _, address := range addresses {
		r := v.reportFrom(address)
		if r == nil {
			silent = append(silent, address)
		} else if len(all) < maxNamedInstances {
			all = append(all, v.describeNonVoter(r))
		}
	}
	if len(silent) > 0 {
		m := v.describeSilence(silent)
		m.Step = cmp.Or(m.Step, "Restart or replace each instance that has crashed or hangs. If it is running, check its network, CPU and disk. "+
			"If it has exited for good, remove it from the discovery list")
		all = append(all, m)
	}
	var problems []string
	for _, m := range all {
		problems = append(problems, m.Problem)
	}
	return health.Message{Problem: strings.Join(problems, "; "), Step: all[0].Step, Details: all[0].Details}
}

// describeNonVoter says why the sender of r has no vote.
func (v *View) describeNonVoter(r *report.Report) health.Message {
	const readLogs = "Read the logs of that instance and of the leader, and check the instance's network and disk. If this lasts, replace the instance"
	name := v.Names.Of(r.Address)
	switch {
	case r.HostErr != "":
		return health.Message{
			Problem: name + " cannot host a replica",
			Step:    "Replace that instance, or give it a writable Dir or TMPDIR with free space",
			Details: "its last replica has failed: " + printable.Escape(r.HostErr),
		}
	case r.Leaving:
		return health.Message{Problem: name + " has not finished shutting down", Step: "Find out why that instance does not exit, or keeps restarting"}
	case r.Groups != v.State.Groups:
		return health.Message{
			Problem: fmt.Sprintf("%s has %d groups, and the cluster has %d", name, r.Groups, v.State.Groups),
			Step:    "Give all instances the same Options.Groups, or undo the update that has changed it",
		}
	case !r.Follows(v.State.Cluster()):
		return health.Message{Problem: name + " has not joined this cluster", Step: "Look at the health of that instance, which says what it waits for"}
	case r.Crashes > 0:
		return health.Message{Problem: name + " has no vote after a crash", Step: "Find out from its log why that instance crashes"}
	case !r.Running():
		return health.Message{Problem: name + " has not caught up with the leader", Step: readLogs}
	}
	return health.Message{Problem: name + " has not been given a vote", Step: readLogs}
}

// shortfall returns what the last leader has reported of too few voters, or nil.
func (v *View) shortfall() *health.Shortfall {
	if led := v.State.Observed.Summary; led != nil {
		return (*health.Shortfall)(led.Shortfall)
	}
	return nil
}

// shortfallWarning returns the text with which the log reports too few voters, or "".
func (v *View) shortfallWarning() string {
	voters := len(v.State.Cluster().Voters())
	if s := v.shortfall(); s.AppliesTo(voters) && v.hasLeader() {
		return s.Describe(voters)
	}
	return ""
}
