package status

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// These errors say why the hosted replica serves no clients.
var (
	errIsolated          = errors.New("the discovery list may have dropped this instance, so it serves no locks until it reaches the other instances or finds itself in the list")
	errIsolatedOnlyVoter = errors.New("this instance has the only vote, and serves no locks until it reaches the other instances or finds itself in the discovery list")
	ErrPaused            = errors.New("this process was paused, and serves no locks until it knows that no new cluster has replaced its own")
)

// Hosted is what the hosted replica says of itself. It is the zero value if there is no such replica.
type Hosted struct {
	Status   locktype.Status
	Health   health.Report
	CaughtUp bool
}

// AddStatus adds the cluster's state to s, and returns the instance's health. s and client are from the instance's client.
func (v *View) AddStatus(s *locktype.Status, client health.Observation, hosted Hosted) health.Report {
	own := hosted.Status
	seen := v.observation()
	var groups []locktype.GroupStatus
	s.Voters = v.State.Cluster().Voters()
	s.Unreachable = make(map[uint64]error)
	hostsVoter := own.Err == nil && own.Voters[own.ReplicaID] != ""
	hostsReplica := hostsVoter || (own.Err == nil && hosted.CaughtUp) // a replica that is still joining would report an empty state
	// Only a voter's health counts. An instance locks through the voters, whatever the state of its non-voting replica.
	if led := v.State.Observed.Summary; hostsVoter {
		s.Client = false
		seen.Own = &hosted.Health
	} else if led != nil {
		s.ClusterID = led.ClusterID
		seen.Reported = new(healthWithErrors(led))
		groups = led.Groups
		if !v.hasLeader() {
			v.reassessVoters(seen.Reported)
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
		g.Grants = v.State.Observed.Grants[i]
		g.Queued = v.State.Observed.Queued[i]
		s.Groups[i] = g
	}
	for _, warning := range []string{v.listWarning(), v.rivalWarning(), v.ClockWarning(), v.authWarning(), v.olderWarning()} {
		if warning != "" {
			s.Warnings = append(s.Warnings, warning)
		}
	}
	health.AddAuthStatus(s, v.Auth)
	if v.isAlone() {
		s.Warnings = append(s.Warnings, aloneWarning)
	}
	if warning := v.machineWarning(); warning != "" {
		s.QuorumOnOneMachine = true
		s.Warnings = append(s.Warnings, warning)
	}
	if level := v.State.Observed.Level(); level > v.Env.MaxLevel {
		s.Warnings = append(s.Warnings, health.Message{
			Problem: "this instance cannot host a replica",
			Step:    "Upgrade it",
			Details: fmt.Sprintf("its release supports feature level %d, and the cluster has %d", v.Env.MaxLevel, level),
		}.String())
	}
	if v.State.HostErr != nil {
		s.Warnings = append(s.Warnings, health.DescribeHostFailure(v.State.HostErr))
	}
	client.Deployment = raft.WithDiscover
	client.Instance = seen
	return health.Assess(client)
}

// AssessClient returns the instance's health without the voters, whose losses their own replicas log.
func (v *View) AssessClient(client health.Observation) health.Report {
	client.Deployment = raft.WithDiscover
	client.Instance = v.observation()
	r := health.Assess(client)
	v.logsOutage = r.Level == locktype.HealthNoMajority
	return r
}

// reassessVoters replaces what the last leader reported of the voters with this instance's own contact to them.
func (v *View) reassessVoters(h *locktype.Health) {
	h.Reachable = 0
	for i := range h.Replicas {
		voter := &h.Replicas[i]
		r := v.reportFrom(voter.Address)
		voter.Reachable = r != nil && r.Hosts(v.State.Cluster(), voter.ID)
		voter.Err = nil
		if voter.Reachable {
			h.Reachable++
		} else if p := v.State.Peers[voter.Address]; p != nil {
			voter.Err = p.Err
		}
	}
}

func (v *View) observation() *health.Instance {
	now := v.Now()
	o := &health.Instance{
		Grace:       v.Grace,
		ListAge:     timing.MaxAnswerAge,
		Proposed:    v.State.Cluster() != nil && v.State.Quiet(now) < v.State.Times.Settle,
		Ran:         v.State.IsEstablished(),
		FollowedFor: now.Uptime - v.State.FollowedSince(),
		Silence:     now.Uptime - v.State.QuorumAt(),
		Slack:       v.State.SilenceLimit(now) - v.State.Times.Unreachable,
		Joined:      proc.IsClosed(v.Joined),
		Hosting:     v.State.Replica() != nil,
		HostErr:     v.State.HostErr,
		Alone:       v.listsOnlyItself(),
		Shortfall:   v.shortfall(),
	}
	switch {
	case v.State.Pause.Isolated:
		o.Withheld.Cause = health.BadList
		reason := errIsolated
		if rules.HasOnlyVote(v.State) {
			reason = errIsolatedOnlyVoter
		}
		o.Withheld.Text = reason.Error() + ": " + cmp.Or(v.Explain.ListProblem(), "it is waiting for an up-to-date list")
	case v.State.Pause.ResumedAt != 0:
		o.Withheld.Cause = health.NoCluster
		o.Withheld.Text = ErrPaused.Error() + ": " + cmp.Or(v.Explain.ListProblem(), "it is asking the listed addresses")
	case v.hasLeader():
		o.Leader = v.Names.Of(v.State.Leader())
	default:
		o.Founding.Cause, o.Founding.Text = v.foundingObstacle()
	}
	return o
}

// listWarning says what a problem with the list means for a running cluster, or "".
func (v *View) listWarning() string {
	if problem := v.Explain.ListProblem(); problem != "" && v.hasLeader() {
		m := health.Parse(problem)
		m.Details = "while this lasts, no instance can be added, and no lost cluster replaced"
		return m.String()
	}
	return ""
}

const aloneWarning = "cluster of one: the discovery list has only this instance, so any others do not share its locks. " +
	"If there are others, give Discover a DNS name that has a record for each instance"

// isAlone reports whether the instance runs a cluster by itself, and knows of no other instance. Several such
// clusters all look healthy.
func (v *View) isAlone() bool {
	if v.State.Leaving {
		return false
	}
	leads := v.State.IsEstablished() && v.State.IsLeader()
	return leads && len(v.State.Cluster().Members) == 1 && v.listsOnlyItself()
}

func (v *View) listsOnlyItself() bool {
	return len(v.State.List.Addresses) == 1 && v.State.List.Has(v.State.Address())
}

// WaitReason says what this instance waits for before it can take locks, or "" if it waits for nothing.
func (v *View) WaitReason() string { return v.observation().Wait().Text }

// rivalWarning says that a running cluster has met a rival, or returns "".
func (v *View) rivalWarning() string {
	if !v.State.IsEstablished() || !v.hasLeader() {
		return ""
	}
	r := v.State.FindReport(v.Now(), func(r *report.Report) bool {
		return rules.ShowsRival(v.State, r) && (v.State.List.Has(r.Address) || v.State.Peers[r.Address].ListsUs)
	})
	if r == nil {
		return ""
	}
	return health.Advise("another cluster is running at "+r.Name()+", and does not share these locks",
		"If it belongs to this deployment, make the discovery list include all instances. Otherwise give each deployment its own Options.Cluster")
}

// olderWarning names an instance that is refused for its release, or returns "".
func (v *View) olderWarning() string {
	if older := v.State.Older(v.Now()); len(older) > 0 {
		return olderRelease(v.Names.Of(older[0])).String()
	}
	return ""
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
