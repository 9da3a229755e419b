package nettest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

func starvedCluster(t *testing.T) *cluster {
	c := newCluster(t, newNetwork(), "production", 3).byMembers()
	c.each(func(r *replica) {
		probe.InstallSchedulingDelay(&r.options, func() time.Duration { return 300 * time.Millisecond })
	})
	return c
}

// Reads that failed before there was a majority say nothing about the time after.
func TestStarvedReplicaIsReadyOnceItCanLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := starvedCluster(t)
		first := c.replicas[0]
		first.start()
		time.Sleep(30 * election)
		assert.NotContains(t, first.Status().Health.Summary, "has served no read")
		c.replicas[1].start()
		assert.NoError(t, first.Ready(first.within(time.Minute)))
		first.requireLocks(10 * election)
		c.replicas[1].requireLocks(10 * election)
		for i := range 30 {
			for _, r := range c.replicas[:2] {
				s := r.Status()
				assert.True(t, s.Ready, "%s after %d ms: %v", r.name, 100*i, s.Health)
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

func TestStarvedReplicasStayReadyDuringAFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := starvedCluster(t).up()
		leader, followers := c.roles()
		for _, r := range followers {
			c.net.Partition(leader.host, r.host)
		}
		for range 150 {
			for _, r := range followers {
				if s := r.Status(); !s.Ready {
					t.Fatalf("%s: %v", r.name, s.Health)
				}
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}
