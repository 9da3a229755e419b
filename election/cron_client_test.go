package election_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// connect returns a remote client whose wall clock is ahead by lead.
func connect(t *testing.T, x *simtest.Sim, lead time.Duration) (*quorumlock.Node, *simlog.Clock) {
	replicas := make(map[uint64]*quorumlock.Node)
	for _, id := range x.IDs() {
		replicas[id] = x.Node(id)
	}
	var o quorumlock.Options
	clock := simlog.NewClock(1000)
	clock.SetWall(lead)
	probe.InstallClock(&o, clock, clock.Trust)
	client, err := link.Connect(t.Context(), &o, link.Route{Dial: simtest.NewLinks(replicas).Dial})
	require.NoError(t, err)
	return client.(*quorumlock.Node), clock
}

func TestCronWithSkewedClocks(t *testing.T) {
	withJob(t, func(t *testing.T, x *simtest.Sim, j *cronJob, nodes []*quorumlock.Node) {
		defer j.start(eachMinute, nil, nodes[0])()
		advanceTo(70)
		ahead, _ := connect(t, x, 20*time.Second)
		defer ahead.Close()
		behind, clock := connect(t, x, -24*time.Hour)
		defer behind.Close()
		defer j.start(eachMinute, nil, ahead, behind)()
		advanceTo(75)
		clock.SetWall(-20 * time.Second)
		advanceTo(210)
		require.Equal(t, []int{60, 120, 180}, j.planned())
		require.Empty(t, j.logged())
	})
}

// The replicas of a release do not say whether a record is from a backup.
func TestCronAtAClientMakesUpRunsFromLevel11(t *testing.T) {
	for level, want := range map[byte][]int{10: {120}, 11: {60, 120}} {
		synctest.Test(t, func(t *testing.T) {
			x, j := simtest.New(t, 1, false, func(o *quorumlock.Options) { probe.Overrides(o).MaxLevel = level }), &cronJob{t: t}
			defer x.Close()
			client, _ := connect(t, x, 0)
			defer client.Close()
			stop := j.start(eachMinute, nil, client)
			advanceTo(50)
			stop()
			advanceTo(70)
			defer j.start(eachMinute, nil, client)()
			advanceTo(130)
			require.Equal(t, want, j.planned())
			require.EqualValues(t, 2-len(want), totals(client).Skips)
		})
	}
}
