package nettest

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

// slowDown lengthens the round trip in steps too small to be taken for silence, so the connections stay open.
func (r *replica) slowDown(roundTrip time.Duration) {
	for d := time.Duration(0); d < roundTrip; time.Sleep(election) {
		d = min(d+election/2, roundTrip)
		r.host.SetRoundTrip(d)
	}
}

func TestDistantFollowerIsNotReachable(t *testing.T) {
	for _, roundTrip := range []time.Duration{3 * election / 2, 7 * election} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, newNetwork(), "production", 3).up()
				leader, followers := c.roles()
				distant := followers[0]
				distant.slowDown(roundTrip)
				time.Sleep(15 * election)
				for range 30 {
					c.each(func(r *replica) {
						h := r.Status().Health
						require.Equal(t, 2, h.Reachable, "%s: %v", r.name, h)
						require.NotEqual(t, quorumlock.HealthOK, h.Level)
						require.Contains(t, h.Summary, distant.options.Address)
						require.Contains(t, h.Summary, fmt.Sprintf("its round trip of %v", roundTrip))
					})
					time.Sleep(election / 3)
				}
				require.Equal(t, roundTrip < 3*election, distant.Status().Ready, "locks outlast reads")
				leader.requireLocks(election)

				distant.host.SetRoundTrip(0)
				c.awaitHealthy(roundTrip + 5*election)
				distant.requireLocks(5 * election)
			})
		})
	}
}

// What waits to be read during a pause looks like a long round trip afterwards.
func TestPausesAreNoLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3)
		c.each(func(r *replica) { r.host.SetRoundTrip(election / 5) })
		_, followers := c.up().roles()
		for range 5 {
			followers[0].host.Freeze(true)
			time.Sleep(3 * election / 2)
			followers[0].host.Freeze(false)
			for range 30 {
				time.Sleep(election / 10)
				c.each(func(r *replica) { require.NotContains(t, r.Status().Health.Summary, "round trip") })
			}
		}
		c.awaitHealthy(5 * election)
	})
}

// A follower's read takes its round trip to the leader, and the leader's to a quorum.
func TestReadsWorkWhileStatusIsOK(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader, followers := newCluster(t, newNetwork(), "production", 3).up().roles()
		leader.slowDown(9 * election / 10)
		time.Sleep(10 * election)
		for _, r := range followers {
			require.Equal(t, quorumlock.HealthOK, r.Status().Health.Level)
			_, err := r.Describe(r.within(15*election), "name")
			require.NoError(t, err)
		}
	})
}

// An election takes two round trips, so it may fail on a path that a leader can work with.
func TestLongPathIsNamedWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5).up()
		_, followers := c.roles()
		near, distant := followers[0], followers[1]
		distant.slowDown(8 * election / 10)
		time.Sleep(10 * election)
		require.Equal(t, quorumlock.HealthOK, near.Status().Health.Level)
		c.each(func(r *replica) {
			if r != near && r != distant {
				r.stop()
			}
		})
		time.Sleep(10 * election)
		require.Contains(t, near.Status().Health.Summary, "its round trip of 800ms is too long")
	})
}
