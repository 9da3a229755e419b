package discovery

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// AddStatus adds the cluster's state to s, and returns the instance's health. s and client are from the instance's client.
func (in *Instance) AddStatus(s *locktype.Status, client health.Observation) health.Report {
	var own locktype.Status
	var ownHealth health.Report
	caughtUp := false
	if r := in.Hosted(); r != nil {
		caughtUp = r.RaftState().Ready
		own, ownHealth = r.Status()
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	seen := in.observationLocked()
	var groups []locktype.GroupStatus
	s.Voters = in.state.Cluster().Voters()
	s.Unreachable = make(map[uint64]error)
	hostsVoter := own.Err == nil && own.Voters[own.ReplicaID] != ""
	hostsReplica := hostsVoter || (own.Err == nil && caughtUp) // a replica that is still joining would report an empty state
	// Only a voter's health counts. An instance locks through the voters, whatever the state of its non-voting replica.
	if led := in.state.Observed.Summary; hostsVoter {
		s.Client = false
		seen.Own = &ownHealth
	} else if led != nil {
		s.ClusterID = led.ClusterID
		seen.Reported = new(healthWithErrors(led))
		groups = led.Groups
		if !in.hasLeaderLocked() {
			in.reassessVotersLocked(seen.Reported)
		}
	}
	if hostsReplica {
		s.ReplicaID = own.ReplicaID
		s.Epoch = own.Epoch
		s.ClusterID = own.ClusterID
		s.MemberChanges = own.MemberChanges
		s.Unreachable = own.Unreachable
		s.Warnings = own.Warnings
		groups = own.Groups
	}
	for i := range min(len(groups), len(s.Groups)) {
		g := groups[i]
		if s.Client { // the client's view is more recent
			g.Leader = s.Groups[i].Leader
			g.Term = s.Groups[i].Term
		}
		g.Grants = in.state.Observed.Grants[i]
		g.Queued = in.state.Observed.Queued[i]
		s.Groups[i] = g
	}
	for _, warning := range []string{in.listWarningLocked(), in.rivalWarningLocked(), in.clocks.warning(in.state.Address()), in.authWarningLocked()} {
		if warning != "" {
			s.Warnings = append(s.Warnings, warning)
		}
	}
	health.AddAuthStatus(s, in.cfg.Engine.Auth)
	if in.isAloneLocked() {
		s.Warnings = append(s.Warnings, aloneWarning)
	}
	if warning := in.machineWarningLocked(); warning != "" {
		s.QuorumOnOneMachine = true
		s.Warnings = append(s.Warnings, warning)
	}
	if level := in.state.Observed.Level(); level > in.MaxLevel {
		s.Warnings = append(s.Warnings, health.Message{
			Problem: "this instance cannot host a replica",
			Step:    "Upgrade it",
			Details: fmt.Sprintf("its release supports feature level %d, and the cluster has %d", in.MaxLevel, level),
		}.String())
	}
	if in.state.HostErr != nil {
		s.Warnings = append(s.Warnings, health.DescribeHostFailure(in.state.HostErr))
	}
	client.Deployment = raft.WithDiscover
	client.Instance = seen
	return health.Assess(client)
}

// AssessClient returns the instance's health without the voters, whose losses their own replicas log.
func (in *Instance) AssessClient(client health.Observation) health.Report {
	in.mu.Lock()
	defer in.mu.Unlock()
	client.Deployment = raft.WithDiscover
	client.Instance = in.observationLocked()
	r := health.Assess(client)
	in.logsOutage = r.Level == locktype.HealthNoMajority
	return r
}

// reassessVotersLocked replaces what the last leader reported of the voters with this instance's own contact to them.
func (in *Instance) reassessVotersLocked(h *locktype.Health) {
	h.Reachable = 0
	for i := range h.Replicas {
		voter := &h.Replicas[i]
		r := in.reportFromLocked(voter.Address)
		voter.Reachable = r != nil && r.Hosts(in.state.Cluster(), voter.ID)
		voter.Err = nil
		if voter.Reachable {
			h.Reachable++
		} else if c := in.contacts[voter.Address]; c != nil {
			voter.Err = c.Err
		}
	}
}

func (in *Instance) observationLocked() *health.Instance {
	now := in.now()
	o := &health.Instance{
		Grace:       in.cfg.Grace,
		ListAge:     timing.MaxAnswerAge,
		Proposed:    in.state.Cluster() != nil && in.state.Quiet(now) < in.times.Settle,
		Ran:         in.state.IsEstablished(),
		FollowedFor: now.Uptime - in.state.FollowedSince(),
		Silence:     now.Uptime - in.state.QuorumAt(),
		Slack:       in.state.SilenceLimit(now) - in.times.Unreachable,
		Joined:      proc.IsClosed(in.joined),
		Hosting:     in.hosted != nil,
		HostErr:     in.state.HostErr,
		Alone:       in.listsOnlyItselfLocked(),
		Shortfall:   in.shortfallLocked(),
	}
	switch {
	case in.state.Pause.Isolated:
		o.Withheld.Cause = health.BadList
		o.Withheld.Text = errIsolated.Error() + ": " + in.state.ListProblem()
	case in.state.Pause.ResumedAt != 0:
		o.Withheld.Cause = health.NoCluster
		o.Withheld.Text = errPaused.Error() + ": " + cmp.Or(in.state.ListProblem(), "it is asking the listed addresses")
	case in.hasLeaderLocked():
		o.Leader = in.nameOf(in.state.Leader())
	default:
		o.Founding.Cause, o.Founding.Text = in.foundingObstacleLocked()
	}
	return o
}

// listWarningLocked says what a problem with the list means for a running cluster, or "".
func (in *Instance) listWarningLocked() string {
	if problem := in.state.ListProblem(); problem != "" && in.hasLeaderLocked() {
		m := health.Parse(problem)
		m.Details = "while this lasts, no instance can be added, and no lost cluster replaced"
		return m.String()
	}
	return ""
}

const aloneWarning = "cluster of one: the discovery list has only this instance, so any others do not share its locks. " +
	"If there are others, give Discover a DNS name that has a record for each instance"

// isAloneLocked reports whether the instance runs a cluster by itself, and knows of no other instance. Several such
// clusters all look healthy.
func (in *Instance) isAloneLocked() bool {
	if in.state.Leaving {
		return false
	}
	leads := in.state.IsEstablished() && in.state.IsLeader()
	return leads && len(in.state.Cluster().Members) == 1 && in.listsOnlyItselfLocked()
}

func (in *Instance) listsOnlyItselfLocked() bool {
	return len(in.state.List.Addresses) == 1 && in.state.List.Has(in.state.Address())
}

// WaitReason says what this instance waits for before it can take locks, or "" if it waits for nothing.
func (in *Instance) WaitReason() string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.waitReasonLocked()
}

func (in *Instance) waitReasonLocked() string { return in.observationLocked().Wait().Text }

// foundingObstacleLocked says what the founding of a cluster waits for, as far as this instance knows.
func (in *Instance) foundingObstacleLocked() (health.Cause, string) {
	if problem := in.state.ListProblem(); problem != "" {
		return health.BadList, problem
	}
	cause := health.NoCluster
	for _, address := range in.state.List.Addresses {
		switch r := in.reportFromLocked(address); {
		case r == nil || r.Follows(in.state.Cluster()):
		case !r.Running():
			if r.Groups != in.cfg.Engine.Groups {
				cause = health.Mismatch
			}
		case r.Groups != in.cfg.Engine.Groups:
			return health.Mismatch, fmt.Sprintf("the cluster at %s has %d groups, and Options.Groups is %d: it must be the same", in.nameOf(address), r.Groups, in.cfg.Engine.Groups)
		case in.contacts[address].ListsUs:
			return health.BadList, health.Message{
				Problem: "a cluster is running at " + in.nameOf(address) + ", but has a different discovery list",
				Step:    health.ListAdvice,
				Details: "it may belong to another deployment, and has the voters " + printable.Escape(list.Abbreviate(slices.Sorted(maps.Values(r.Cluster.Voters())))),
			}.String()
		default:
			return health.BadList, health.Advise("a cluster is running at "+in.nameOf(address)+", whose discovery list lacks this instance", health.ListAdvice)
		}
	}
	if warning := in.authWarningLocked(); warning != "" && !in.state.IsEstablished() { // it does not explain a lost quorum
		return health.Mismatch, warning
	}
	if in.cfg.Engine.Join {
		return in.joinObstacleLocked()
	}
	founder := rules.Founder(in.state, in.now())
	switch r := in.reportFromLocked(founder); {
	case in.state.List.KeepsChanging():
		return health.BadList, rules.Obstacle(in.state, in.now())
	case r == nil:
		silent := in.silentAddressesLocked()
		if !slices.Contains(silent, founder) { // the first call to it is still under way
			silent = append(silent, founder)
		}
		return health.NoCluster, in.silenceObstacleLocked(silent)
	case r.Waiting != "":
		return cause, printable.Escape(r.Waiting)
	}
	if obstacle := rules.Obstacle(in.state, in.now()); obstacle != "" {
		return cause, in.nameOf(in.state.Address()) + ": " + printable.Escape(obstacle)
	}
	return cause, "the instances are agreeing to bootstrap a new cluster"
}

// joinObstacleLocked says what an instance with Join waits for.
func (in *Instance) joinObstacleLocked() (health.Cause, string) {
	if in.state.Quiet(in.now()) < in.silenceLimit() {
		if in.state.Cluster() == nil {
			return health.NoLeader, "no running cluster has responded yet"
		}
		return health.NoLeader, "the voters may be electing a leader"
	}
	for _, address := range in.state.List.Addresses {
		if r := in.reportFromLocked(address); r != nil && r.Waiting != "" {
			return health.NoCluster, printable.Escape(r.Waiting)
		}
	}
	m := health.Message{Problem: "no running cluster responds"}
	if silent := in.silentAddressesLocked(); len(silent) > 0 {
		m = in.describeSilenceLocked(silent)
	}
	m.Problem += ". Join is set, so this instance does not bootstrap a new cluster"
	m.Step = cmp.Or(m.Step, health.JoinAdvice)
	return health.NoFounder, m.String()
}

// rivalWarningLocked says that a running cluster has met a rival, or returns "".
func (in *Instance) rivalWarningLocked() string {
	if !in.state.IsEstablished() || !in.hasLeaderLocked() {
		return ""
	}
	r := in.state.FindReport(in.now(), func(r *report.Report) bool {
		return rules.ShowsRival(in.state, r) && (in.state.List.Has(r.Address) || in.contacts[r.Address].ListsUs)
	})
	if r == nil {
		return ""
	}
	return health.Advise("another cluster is running at "+r.Name()+", and does not share these locks",
		"If it belongs to this deployment, make the discovery list include all instances. Otherwise give each deployment its own Options.Cluster")
}

// healthWithErrors returns a copy of the health in s, with its errors.
func healthWithErrors(s *report.Summary) locktype.Health {
	h := s.Health
	h.Summary = printable.Escape(h.Summary)
	h.Replicas = slices.Clone(h.Replicas)
	for i, r := range h.Replicas {
		if text, ok := s.Errors[r.ID]; ok {
			h.Replicas[i].Err = peer.ReportedError(text)
		}
	}
	return h
}
