package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/discovery/list"
	"github.com/quorumlock/quorumlock/internal/discovery/rules"
	"github.com/quorumlock/quorumlock/internal/pkg/printable"
)

// This file says what an instance without a cluster waits for.

// NoteFounding takes in the latest verdict on whether this instance proposes a cluster.
func (v *View) NoteFounding(verdict rules.Verdict) {
	switch verdict.Unmet {
	case rules.FounderIsDue:
		v.waiting = ""
	case rules.AllAnswer:
		v.waiting = v.silenceObstacle(verdict.Addresses)
	default:
		v.waiting = v.Explain.Founding(verdict)
	}
}

// ClearWaiting forgets the latest verdict, since the instance has begun or ceased to follow a cluster.
func (v *View) ClearWaiting() { v.waiting = "" }

// Waiting returns the field Waiting of the instance's report.
func (v *View) Waiting() string { return v.waiting }

// foundingObstacle says what the founding of a cluster waits for, as far as this instance knows.
func (v *View) foundingObstacle() (health.Cause, string) {
	if problem := v.Explain.ListProblem(); problem != "" {
		return health.BadList, problem
	}
	if warning := v.olderWarning(); warning != "" {
		return health.Mismatch, warning
	}
	cause := health.NoCluster
	for _, address := range v.State.List.Addresses {
		switch r := v.reportFrom(address); {
		case r == nil || r.Follows(v.State.Cluster()):
		case !r.Running():
			if r.Groups != v.State.Groups {
				cause = health.Mismatch
			}
		case r.Groups != v.State.Groups:
			return health.Mismatch, fmt.Sprintf("the cluster at %s has %d groups, and Options.Groups is %d: it must be the same", v.Names.Of(address), r.Groups, v.State.Groups)
		case v.State.Peers[address].ListsUs:
			return health.BadList, health.Message{
				Problem: "a cluster is running at " + v.Names.Of(address) + ", but has a different discovery list",
				Step:    health.ListAdvice,
				Details: "it may belong to another deployment, and has the voters " + printable.Escape(list.Abbreviate(slices.Sorted(maps.Values(r.Cluster.Voters())))),
			}.String()
		default:
			return health.BadList, health.Advise("a cluster is running at "+v.Names.Of(address)+", whose discovery list lacks this instance", health.ListAdvice)
		}
	}
	if warning := v.authWarning(); warning != "" && !v.State.IsEstablished() { // it does not explain a lost quorum
		return health.Mismatch, warning
	}
	if v.State.Join {
		return v.joinObstacle()
	}
	founder := rules.Founder(v.State, v.Now())
	switch r := v.reportFrom(founder); {
	case v.State.List.KeepsChanging():
		return health.BadList, v.ownObstacle()
	case r == nil:
		silent := v.silentAddresses()
		if !slices.Contains(silent, founder) { // the first call to it is still under way
			silent = append(silent, founder)
		}
		return health.NoCluster, v.silenceObstacle(silent)
	case r.Waiting != "":
		return cause, printable.Escape(r.Waiting)
	}
	if obstacle := v.ownObstacle(); obstacle != "" {
		return cause, v.Names.Of(v.State.Address()) + ": " + printable.Escape(obstacle)
	}
	return cause, "the instances are agreeing to bootstrap a new cluster"
}

// ownObstacle says why this instance would not agree to a new cluster, or returns "".
func (v *View) ownObstacle() string {
	return v.Explain.Founding(rules.DecideAgreement(v.State, v.Now()))
}

// joinObstacle says what an instance with Join waits for.
func (v *View) joinObstacle() (health.Cause, string) {
	if v.State.Quiet(v.Now()) < v.State.SilenceLimit(v.Now()) {
		if v.State.Cluster() == nil {
			return health.NoLeader, "no running cluster has responded yet"
		}
		return health.NoLeader, "the voters may be electing a leader"
	}
	for _, address := range v.State.List.Addresses {
		if r := v.reportFrom(address); r != nil && r.Waiting != "" {
			return health.NoCluster, printable.Escape(r.Waiting)
		}
	}
	m := health.Message{Problem: "no running cluster responds"}
	if silent := v.silentAddresses(); len(silent) > 0 {
		m = v.describeSilence(silent)
	}
	m.Problem += ". Join is set, so this instance does not bootstrap a new cluster"
	m.Step = cmp.Or(m.Step, health.JoinAdvice)
	return health.NoFounder, m.String()
}
