package grafanatest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// update replaces the instances, the newest first. As in the example's Deployment, each ends once its successor has been
// ready for 15 s.
func (m *monitor) update() {
	for _, old := range slices.Backward(m.Running()) {
		n := m.Schedule()
		m.start(n)
		m.await(func() error {
			if s := n.Status(); !s.Ready {
				return fmt.Errorf("%s: %v", n.Name, s.Health)
			}
			return nil
		})
		m.run(15 * time.Second)
		m.shutdown(old)
		m.Delete(old)
	}
}

func TestRollingUpdatesFireNothing(t *testing.T) {
	testenv.SkipSlow(t)
	for _, pods := range []int{2, 3, 4} { // four add enough replicas for the threshold of QuorumlockDisksLost
		monitored(t, fmt.Sprint(pods, " pods"), testcluster.Discover(pods), func(t *testing.T, m *monitor) {
			founded := m.Nodes[0].Stats().Founded
			require.EqualValues(t, 1, m.panel("Foundings A"))
			m.update()
			m.update()
			m.awaitHealthy()
			require.Zero(t, m.panel("Foundings A"), "these pods have only joined")
			require.InDelta(t, m.server.now.Sub(founded).Seconds(), m.panel("Cluster age A"), 1)
			require.EqualValues(t, 1, m.panel("Singleton leaders A"))
			require.Zero(t, m.panel("Jobs overdue A"))
			require.Zero(t, m.panel("Pending acquires A"), "standbys are no contention")
			m.requireResolved()
		})
	}
}

func TestNonVoterIsMonitoredAsAReplica(t *testing.T) {
	testenv.SkipSlow(t)
	for _, voters := range []int{1, 3} {
		monitored(t, fmt.Sprint("beside ", voters), testcluster.Discover(voters), func(t *testing.T, m *monitor) {
			m.start(m.Schedule())
			m.run(6 * time.Minute) // longer than QuorumlockDegraded waits
			require.Len(t, m.Voters(), voters)
			require.EqualValues(t, voters+1, m.panel("Replicas ready A"))
			nonVoter := m.Except(m.Voters()...)[0]
			require.Equal(t, m.familiesOf(m.Voters()[0]), m.familiesOf(nonVoter))

			m.resign[nonVoter]()
			heal := m.Partition(nonVoter)
			m.run(6 * time.Minute)
			m.requireFiring("ReplicaNotReady") // but no voter is missing
			heal()
			m.awaitHealthy()
			m.requireResolved("ReplicaNotReady")
		})
	}
}

// familiesOf returns the names of a node's metrics, except those that depend on what its program has done.
func (m *monitor) familiesOf(n *testcluster.Node) (names []string) {
	families, err := m.registries[n].Gather()
	require.NoError(m.t, err)
	for _, f := range families {
		if name := f.GetName(); !strings.HasPrefix(name, "quorumlock_job_") {
			names = append(names, name)
		}
	}
	return names
}

func TestSlowFirstDeploymentFiresNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMonitor(t, testcluster.Discover(2))
		m.Configure = func(o *quorumlock.Options) { o.SessionTTL = time.Minute } // and so the grace period
		m.start(m.Nodes[0])
		m.run(time.Minute)
		m.start(m.Nodes[1])
		m.awaitHealthy()
		m.requireResolved()
	})
}

func TestStuckFirstDeploymentAlerts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMonitor(t, testcluster.Discover(2))
		m.start(m.Nodes[0])
		m.run(11 * time.Minute)
		m.requireFiring("NoMajority", "ReplicaNotReady")
	})
}

func TestAlertsOfOutages(t *testing.T) {
	testenv.SkipSlow(t)
	for _, pods := range []int{2, 3} {
		monitored(t, fmt.Sprint("one survivor of ", pods), testcluster.Discover(pods), func(t *testing.T, m *monitor) {
			_, followers := m.Roles()
			survivor, lost := followers[0], m.Except(followers[0])
			survivor.Hold("a")
			m.Crash(lost...)
			m.run(75 * time.Second)
			m.requireFiring("NoMajority", "SessionsLost")
			m.Delete(lost...)
			m.awaitHealthy()
			m.requireFiring("ClusterReplaced", "SessionsLost")
			require.EqualValues(t, 2, m.panel("Foundings A"))
			m.requireResolved("NoMajority", "ClusterReplaced", "SessionsLost")
		})
		monitored(t, fmt.Sprint("no survivor of ", pods), testcluster.Discover(pods), func(t *testing.T, m *monitor) {
			restarted := m.Nodes[0]
			silent := m.Except(restarted)
			m.Crash(m.Nodes...)
			m.run(time.Minute)
			m.requireFiring("Down")
			m.start(restarted)
			m.run(6 * time.Minute)
			m.requireFiring("NoMajority", "ReplicaNotReady")
			m.Delete(silent...)
			m.awaitHealthy()
			m.requireFiring("ClusterReplaced")
			m.requireResolved("Down", "NoMajority", "ReplicaNotReady", "ClusterReplaced")
		})
	}
	monitored(t, "all pods are replaced at once", testcluster.Discover(2), func(t *testing.T, m *monitor) {
		m.Kill(m.Nodes...)
		m.start(m.Schedule(), m.Schedule())
		m.awaitHealthy()
		m.requireResolved("ClusterReplaced")
	})
	// The others go on with three voters, while these still count five.
	monitored(t, "two of five are cut off", testcluster.Discover(5), func(t *testing.T, m *monitor) {
		for _, resign := range m.resign { // so that no lock is lost, whoever leads
			resign()
		}
		m.Partition(m.Nodes[:2]...)
		m.run(150 * time.Second)
		m.requireFiring()
	})
	// In turn the pod is down, finds no cluster, and waits out a grace period. No state lasts as long as an alert's `for`.
	monitored(t, "crash loop", testcluster.Discover(1), func(t *testing.T, m *monitor) {
		m.Configure = func(o *quorumlock.Options) { o.SessionTTL = time.Minute }
		for range 2 {
			m.Kill(m.Nodes...)
			m.run(scrapeInterval)
			n, silent := m.Schedule(), m.Schedule()
			m.start(n)
			m.run(scrapeInterval)
			m.Delete(silent)
			m.run(scrapeInterval)
		}
		m.requireFiring("NoMajority")
		require.Zero(t, m.panel("Foundings A"), "no grace period has ended")
		m.awaitHealthy()
		m.requireResolved("NoMajority", "ClusterReplaced")
	})
}

func TestAlertsWithPeers(t *testing.T) {
	testenv.SkipSlow(t)
	monitored(t, "rolling restart", testcluster.Peers(3), func(t *testing.T, m *monitor) {
		for _, n := range m.Nodes {
			m.shutdown(n)
			m.run(33 * time.Second)
			m.start(n)
			m.await(m.CheckHealthy)
		}
		m.awaitHealthy()
		m.requireResolved()
	})
	monitored(t, "a replica stays down", testcluster.Peers(3), func(t *testing.T, m *monitor) {
		m.Crash(m.Nodes[0])
		m.run(150 * time.Second)
		m.requireFiring("Critical")
		m.start(m.Nodes[0])
		m.awaitHealthy()
		m.requireResolved("Critical")
	})
	monitored(t, "lost disks", testcluster.Peers(3), func(t *testing.T, m *monitor) {
		for range 6 {
			m.shutdown(m.Nodes[2])
			m.Nodes[2].Wipe()
			m.start(m.Nodes[2])
			m.await(m.CheckHealthy)
		}
		m.awaitHealthy()
		m.requireResolved("DisksLost")
	})
}
