package rules

import (
	"cmp"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/state"
)

// OwnReport returns the instance's report, with the fields on which the rules of other instances depend. explain gives
// the text of its obstacle.
func OwnReport(s *state.State, now state.Time, explain func(Verdict) string) *report.Report {
	r := describe(s, now)
	if v := DecideAgreement(s, now); !v.Permits() {
		r.Obstacle = cmp.Or(explain(v), "it has an obstacle") // to a founder, an empty text means that the instance agrees
	}
	return r
}

// describe returns the instance's report, without its obstacle.
func describe(s *state.State, now state.Time) *report.Report {
	r := &report.Report{
		Instance: s.ID,
		Revision: s.Revision(),
		Label:    s.Label,
		Address:  s.Address(),
		Uptime:   now.Uptime,
		Clock:    now.Wall.UnixMilli(),
		Groups:   s.Groups,

		Crashes:     s.RecentCrashes(now),
		InCrashLoop: s.IsInCrashLoop(now),

		Cluster: s.Cluster(),
		Replica: s.ReplicaState(now),
		Quiet:   s.Quiet(now),

		List:     s.List.Digest,
		ListSize: len(s.List.Addresses),
		Answer:   s.List.Shared,
		Unlisted: s.List.Err != nil || !s.List.Has(s.Address()),

		ListedFor: max(s.ListedFor(now), 1),

		CannotFound:  cannotFound(s, now),
		WantsRestore: wantsRestore(s),
		Rival:        rivalAddress(s, now),
		Replaced:     s.Replaced(),
	}
	if s.Phase() == state.Resuming {
		r.Resuming = true
		r.Recorded = s.Resumption().Cluster.ID
	}
	lacksLeader := r.Cluster != nil && !s.HasLeader(now)
	if r.Replica != nil || lacksLeader {
		r.Sightings = s.Sightings.Report(r.Cluster, s.List, now.Uptime)
	}
	if !s.HasLeader(now) {
		r.ListUnchangedFor = s.ListUnchangedFor()
		r.Awaits = waitsToPassOn(s, now)
	}
	if r.Replica != nil {
		r.Sightings[r.Replica.ID] = report.Sighting{Age: s.ListedFor(now), List: r.List}
	}
	return r
}
