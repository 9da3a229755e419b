package nettest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/lab"
)

// A starved replica hears each new leader, and may answer it too late. A partition stands in for that, so that no leader ever commits.
func TestStarvedReplicaSeesThatLeadersDoNotLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 3)
		starved, other := c.replicas[0], c.replicas[1]
		lab.InstallSchedulingDelay(&starved.options, func() time.Duration { return election / 8 })
		c.up()
		c.replicas[2].stop()
		other.host.SetRoundTrip(election / 10)
		hasLeader := func() bool { return starved.Status().Groups[0].Leader != 0 }

		for begun := time.Now(); time.Since(begun) < 20*election; {
			require.Eventually(t, hasLeader, 10*election, election/100)
			if time.Since(begun) > 8*election {
				require.Equal(t, quorumlock.HealthNoMajority, starved.Status().Health.Level)
			}
			heal := c.net.Partition(starved.host, other.host)
			time.Sleep(3 * election / 2)
			require.Eventually(t, func() bool { return !hasLeader() }, 10*election, election/100)
			heal()
		}
		require.Eventually(t, func() bool { return starved.Status().Ready }, 10*election, election/10)
		starved.requireLocks(5 * election)
	})
}
