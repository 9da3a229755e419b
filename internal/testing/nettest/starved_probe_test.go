package nettest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func starvedCluster(t *testing.T) *testcluster.Cluster {
	c := testcluster.New(t, testcluster.Members(3))
	c.Each(func(r *testcluster.Node) {
		probe.InstallSchedulingDelay(&r.Options, func() time.Duration { return 300 * time.Millisecond })
	})
	return c
}

// Reads that failed before there was a majority say nothing about the time after.
func TestStarvedReplicaIsReadyOnceItCanLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := starvedCluster(t)
		first := c.Nodes[0]
		first.Start()
		time.Sleep(30 * election)
		assert.NotContains(t, first.Status().Health.Summary, "has served no read")
		c.Nodes[1].Start()
		assert.NoError(t, first.Ready(testenv.Within(t, time.Minute)))
		first.RequireLocks(10 * election)
		c.Nodes[1].RequireLocks(10 * election)
		for i := range 30 {
			for _, r := range c.Nodes[:2] {
				s := r.Status()
				assert.True(t, s.Ready, "%s after %d ms: %v", r.Hostname, 100*i, s.Health)
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

func TestStarvedReplicasStayReadyDuringAFailover(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := starvedCluster(t).Up().Settle()
		leader, followers := c.Roles()
		for _, r := range followers {
			c.Net.Partition(leader.Host, r.Host)
		}
		for range 150 {
			for _, r := range followers {
				if s := r.Status(); !s.Ready {
					t.Fatalf("%s: %v", r.Hostname, s.Health)
				}
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}
