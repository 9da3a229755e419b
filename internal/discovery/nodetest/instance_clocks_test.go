package discovery_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/discovery"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// addWithClock starts an instance whose wall clock is ahead by lead.
func addWithClock(d *testcluster.Cluster, lead time.Duration) (*testcluster.Node, *simlog.Clock) {
	clock := simlog.NewClock(1000)
	clock.SetWall(lead)
	d.Configure = func(o *quorumlock.Options) { probe.InstallClock(o, clock, clock.Trust) }
	defer func() { d.Configure = nil }()
	return d.Add(1)[0], clock
}

func TestOneWrongClockAmongThreeChangesNothing(t *testing.T) {
	for name, c := range map[string]struct {
		position int // 0 is the founder's
		lead     time.Duration
		text     string
	}{
		"the founder's is ahead":  {0, time.Hour, " is 1h0m0s ahead of"},
		"the founder's is behind": {0, -time.Minute, " is 1m0s behind"},
		"another is ahead":        {2, time.Hour, " is 1h0m0s ahead of"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(1)).Up()
				token, planned := d.Running()[0].Hold("name").Token(), time.Now()
				require.True(t, claimRun(d.Running()[0], "job", planned))
				d.Kill(d.Running()...)

				d.Add(c.position)
				wrong, clock := addWithClock(d, c.lead)
				d.Add(2 - c.position)
				won, err := wrong.ClaimTime(testenv.Within(t, 20*time.Second), "job", clock.Now())
				if require.False(t, won); c.lead > 0 {
					require.ErrorIs(t, err, context.DeadlineExceeded)
				}
				d.AwaitHealthy(time.Minute)
				right := d.Except(wrong)[0]
				next := right.Hold("name").Token()
				require.Greater(t, next, token)
				require.LessOrEqual(t, int64(next), time.Now().Add(100*time.Millisecond).UnixMicro())
				require.False(t, claimRun(right, "job", planned))
				require.True(t, claimRun(right, "job", time.Now()))
				for _, in := range []*testcluster.Node{wrong, d.Voters()[0]} {
					awaitWarning(in, "the clock at "+discovery.NameAt(wrong.Address)+c.text)
				}

				clock.SetWall(0)
				time.Sleep(3 * time.Second)
				require.True(t, claimRun(wrong, "job", time.Now()))
				require.NotContains(t, wrong.Warnings()+d.Voters()[0].Warnings(), "clock")
			})
		})
	}
}

func TestFoundersClockIsSetDuringTheGracePeriod(t *testing.T) {
	for name, c := range map[string]struct {
		instances     int
		before, after time.Duration // the lead of the founder's clock
	}{
		"it was behind":       {3, -time.Hour, 0},
		"it was ahead":        {3, time.Hour, 0},
		"it jumps ahead":      {3, 0, time.Hour},
		"it jumps back":       {3, 0, -time.Hour},
		"it was behind alone": {1, -time.Hour, 0},
		"it was ahead alone":  {1, time.Hour, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := testcluster.New(t, testcluster.Discover(0))
				founder, clock := addWithClock(d, c.before)
				d.Add(c.instances - 1)
				requireRightFirstToken(t, founder, func() { clock.SetWall(c.after) })
			})
		})
	}
}

// Instances on one machine share its clock, which may be wrong just after a boot.
func TestAllClocksAreSetDuringTheGracePeriod(t *testing.T) {
	for _, instances := range []int{2, 3} {
		for _, lead := range []time.Duration{-time.Hour, time.Hour} {
			t.Run(fmt.Sprint(instances, " instances, ", lead), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					d := testcluster.New(t, testcluster.Discover(0))
					clocks := make([]*simlog.Clock, instances)
					for i := range clocks {
						_, clocks[i] = addWithClock(d, lead)
					}
					requireRightFirstToken(t, d.Running()[0], func() {
						for _, clock := range clocks {
							clock.SetWall(0)
						}
					})
				})
			})
		}
	}
}

// requireRightFirstToken calls setClocks during a new cluster's grace period, and compares the first token with the true time.
func requireRightFirstToken(t *testing.T, founder *testcluster.Node, setClocks func()) {
	began := time.Now()
	time.Sleep(6 * time.Second)
	require.Contains(t, founder.Status().Health.Summary, "grants no locks")
	setClocks()
	token := int64(founder.Hold("name").Token())
	require.Greater(t, token, began.UnixMicro())
	require.LessOrEqual(t, token, time.Now().Add(100*time.Millisecond).UnixMicro())
}
