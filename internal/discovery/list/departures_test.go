package list

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
)

// An instance with the list {1, 2, 3} learns of a member at host 2, and gets a report from host 3, whose list is {1, 3}.
func TestSightingsShowADeparture(t *testing.T) {
	const now = time.Hour
	own := listOf(now, 1, 2, 3)
	for _, tt := range []struct {
		name     string
		reported report.Sighting
		next     *List
		departed bool
	}{
		{"the answer may be cached", report.Sighting{}, listOf(now+30*time.Second-1, 1), false},
		{"the answer cannot be cached", report.Sighting{}, listOf(now+30*time.Second, 1), true},
		{"the member is too young", report.Sighting{Age: timing.MaxAnswerAge - 1}, listOf(now, 1), false},
		{"the member is old enough", report.Sighting{Age: timing.MaxAnswerAge}, listOf(now, 1), true},
		{"an address is new to the member", report.Sighting{List: own.Digest}, listOf(now, 1, 4), true},
		{"no address is new", report.Sighting{List: own.Digest}, listOf(now, 1, 3), false},
		{"an address is new to this instance only", report.Sighting{List: "another"}, listOf(now, 1, 4), false},
		{"shown for the same list", report.Sighting{Ended: true}, listOf(now, 1, 3), true},
		{"shown for another list", report.Sighting{Ended: true}, listOf(now, 1), false},
		{"not shown for the same list", report.Sighting{}, listOf(now, 1, 3), false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			all, c := make(Sightings), clusterOf(1, 1, 2)
			all.SetMembers(c, c.Voters(), now)
			all.Learn(&report.Report{Cluster: c, ListedFor: now, List: listOf(now, 1, 3).Digest, Sightings: map[uint64]report.Sighting{2: tt.reported}}, own, now)
			require.Equal(t, tt.departed, len(all.HiddenBy(tt.next)) == 0)
			require.Equal(t, tt.departed, all.Report(c, tt.next, now)[2].Ended)
			require.False(t, all.Report(c, own, now)[2].Ended, "it is listed")
		})
	}
}

func TestSightingsKeepMembers(t *testing.T) {
	for _, tt := range []struct {
		name          string
		first, second *report.Cluster
		want          []int
	}{
		{"a member is removed", clusterOf(1, 1, 1, 2), clusterOf(1, 2, 2, 3), []int{2, 3}},
		{"another founder proposes", proposedBy(1, 1), proposedBy(2, 2), []int{1, 2}},
		{"the same founder proposes", proposedBy(1, 1), proposedBy(2, 1), []int{1}},
		{"a cluster runs at the founder's address", proposedBy(1, 1), clusterOf(2, 1, 1), []int{1, 1}},
		{"a voter proposes", clusterOf(1, 1, 1), proposedBy(2, 1), []int{1, 1}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			all := make(Sightings)
			all.SetMembers(tt.first, tt.first.Voters(), 1)
			all.SetMembers(tt.second, tt.second.Voters(), 2)
			var got []string
			for _, s := range all {
				got = append(got, s.address)
			}
			require.ElementsMatch(t, addrs(tt.want...), got)
		})
	}
}

func TestRecordedMemberKeepsItsAge(t *testing.T) {
	c, later := clusterOf(1, 1, 2), listOf(timing.MaxAnswerAge, 1)
	recorded := Member{Cluster: c, ID: 2, Address: addr(2)}
	all := make(Sightings)
	all.AddRecorded(recorded)
	require.Equal(t, []Member{recorded}, all.Members())
	require.Empty(t, all.LikelyFounders())
	require.NotEmpty(t, all.HiddenBy(listOf(timing.MaxAnswerAge-1, 1)))
	require.Empty(t, all.HiddenBy(later))

	all.SetMembers(c, c.Voters(), time.Second)
	all.AddRecorded(recorded)
	require.Empty(t, all.HiddenBy(later), "a resumption is no news of the member")
	require.Len(t, all.LikelyFounders(), 1)

	restarted := reporttest.VoterReport(c, 2)
	restarted.Sightings = map[uint64]report.Sighting{2: {}}
	all.Learn(restarted, later, time.Second)
	require.NotEmpty(t, all.HiddenBy(later), "the member has restarted since the record")
}

// The former process knew the voter at host 3 only from its log, which may not have the address after a restart.
func TestRecordedVoterOutlastsTheOpeningOfTheLog(t *testing.T) {
	c := clusterOf(1, 1, 2)
	voter := Member{Cluster: c, ID: 3, Address: addr(3)}
	all := make(Sightings)
	all.AddRecorded(voter)
	all.SetMembers(c, c.Voters(), time.Hour)
	all.SetMembers(c, map[uint64]string{2: addr(2), 3: ""}, time.Hour)
	require.Contains(t, all.Members(), voter)

	all = make(Sightings)
	all.AddRecorded(voter)
	all.SetMembers(clusterOf(1, 2, 2), c.Voters(), time.Hour)
	require.Equal(t, addrs(2), all.Addresses(), "a later version of the cluster lacks the voter")
}

// An instance and a member at host 2 get the same answers.
func TestWhatShowsTheAnswerOfAMember(t *testing.T) {
	const now = time.Hour
	c := clusterOf(1, 1, 2)
	for _, tt := range []struct {
		name     string
		answers  []*List // which both have got
		departed bool    // by the answer {1, 4}
	}{
		{"the answer names the member", []*List{listOf(now, 1, 2, 3)}, true},
		{"the answer lacks the member, so it may be from before it", []*List{listOf(now, 1, 3)}, false},
		{"the first answer stays", []*List{listOf(now, 1, 2, 3), listOf(now, 1, 2, 4)}, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			all := make(Sightings)
			all.SetMembers(c, c.Voters(), now)
			for _, answer := range tt.answers {
				all.Learn(reportOnMember(c, 2, report.Sighting{List: answer.Digest}), answer, now)
			}
			require.Equal(t, tt.departed, len(all.HiddenBy(listOf(now, 1, 4))) == 0)
		})
	}
}

func TestOnlyTheMemberSpeaksForItself(t *testing.T) {
	const now = time.Hour
	c := clusterOf(1, 1, 2, 3)
	own := listOf(now, 1, 2, 3)
	all := make(Sightings)
	all.SetMembers(c, map[uint64]string{2: addr(2)}, now)
	learn := func(from int, s report.Sighting) { all.Learn(reportOnMember(c, from, s), own, now) }
	digest := func() string { return all.Report(c, own, now)[2].List }

	learn(3, report.Sighting{Age: time.Minute, List: "relayed"})
	require.Equal(t, "relayed", digest(), "it is better than none")
	require.False(t, all.Members()[0].MayFound)

	learn(2, report.Sighting{Age: time.Minute, List: "its own"})
	learn(3, report.Sighting{Age: time.Second, List: "relayed"})
	require.Equal(t, "its own", digest())
	require.True(t, all.Members()[0].MayFound)
	require.Empty(t, all.HiddenBy(listOf(now, 1, 3)), "a lower age from another instance is no restart")
}

// Replica IDs repeat between clusters.
func TestReportHasOnlyTheMembersOfItsCluster(t *testing.T) {
	const now = time.Hour
	earlier := clusterOf(1, 1, 2)
	later := clusterOf(2, 1, 3)
	all := make(Sightings)
	all.SetMembers(earlier, earlier.Voters(), 0)
	all.SetMembers(later, later.Voters(), now)
	require.Equal(t, map[uint64]report.Sighting{3: {}}, all.Report(later, listOf(now, 1, 3), now))
	require.False(t, all.Knows(nil))
}

// reportOnMember returns a report from the voter at the given host, with its sighting of member 2.
func reportOnMember(c *report.Cluster, host int, s report.Sighting) *report.Report {
	r := reporttest.VoterReport(c, host)
	r.ListedFor = time.Hour
	r.Sightings = map[uint64]report.Sighting{2: s}
	return r
}
