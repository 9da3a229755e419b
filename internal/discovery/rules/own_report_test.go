package rules

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestReportHasAnObstacleWhateverItsText(t *testing.T) {
	in := newInstance()
	in.settle(1, 2)
	require.Empty(t, in.report().Obstacle)

	in.Leaving = true
	require.Equal(t, string(NotLeaving), in.report().Obstacle)
	noText := func(Verdict) string { return "" }
	require.NotEmpty(t, OwnReport(in.State, in.now, noText).Obstacle)
}

func TestReportShowsAnUnusableList(t *testing.T) {
	isUnlisted := func(in *instance) bool { return in.report().Unlisted }
	check(t, func(in *instance) { in.answer(1, 2) }, isUnlisted, []row[bool]{
		{"the list names the instance", nil, false},
		{"the list lacks the instance", func(in *instance) { in.answer(2) }, true},
		{"the lookup fails", (*instance).failLookup, true},
	})
}

func TestReportHasTheAgesOfTheMembers(t *testing.T) {
	joinedLately := func(in *instance) {
		in.answerFor(time.Hour, 1, 2)
		in.follow(clusterOf(1, 1, 1, 2))
	}
	ages := func(in *instance) (ages []time.Duration) {
		sightings := in.report().Sightings
		for _, id := range slices.Sorted(maps.Keys(sightings)) {
			ages = append(ages, sightings[id].Age)
		}
		return ages
	}
	check(t, joinedLately, ages, []row[[]time.Duration]{
		{"nobody needs them from an instance that has only a leader", nil, nil},
		{"it has lost its leader", func(in *instance) { in.wait(time.Minute) }, []time.Duration{time.Minute, time.Minute}},
		{"a member knows its own age", func(in *instance) { in.StartReplica(1) }, []time.Duration{time.Hour, 0}},
		{"the age counts from a move", func(in *instance) {
			in.SetAddress(in.now, addr(3))
			in.StartReplica(1)
		}, []time.Duration{0, 0}},
		{"the answers have named a former process at the address", func(in *instance) {
			in.answer(2)
			in.answerFor(time.Second, 1, 2)
			in.StartReplica(1)
		}, []time.Duration{time.Second, time.Second}},
		{"it has become a member by such answers", func(in *instance) {
			in.StartReplica(1)
			in.answerFor(time.Second, 2)
		}, []time.Duration{0, time.Second}},
	})
}
