package nettest

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// With a bare majority, any two candidates split the vote. Each split costs most of an election timeout, and three outlast a lease.
func TestBareMajorityOnLongPathsElectsInOneTerm(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5))
		c.Each(func(r *testcluster.Node) { r.Host.SetRoundTrip(election / 10) })
		c.Up().Settle()
		for range 25 {
			leader, followers := c.Roles()
			term := leader.Status().Groups[0].Term
			var heal []func()
			for _, lost := range []*testcluster.Node{leader, followers[0]} {
				for _, r := range followers[1:] {
					heal = append(heal, c.Net.Partition(lost.Host, r.Host))
				}
			}
			survivor := followers[1]
			testenv.Await(t, 10*election, func() error {
				if g := survivor.Status().Groups[0]; g.Term == term || g.Leader == 0 {
					return fmt.Errorf("no new leader in term %d", g.Term)
				}
				return nil
			})
			require.Equal(t, term+1, survivor.Status().Groups[0].Term)
			endPartitions(c, heal)
		}
	})
}

// Only one replica reaches a majority, and it has the highest id of the survivors. Its rivals keep asking for pre-votes and cannot
// win, so they may delay it by only a round trip.
func TestRivalsWithoutMajorityDoNotDelayElection(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = election / 10
		c := testcluster.New(t, testcluster.Members(5))
		c.Each(func(r *testcluster.Node) { r.Host.SetRoundTrip(roundTrip) })
		c.Up().Settle()
		for range 15 {
			leader, followers := c.Roles()
			rivals, hub := followers[:3], followers[3]
			term := leader.Status().Groups[0].Term
			var heal []func()
			for i, rival := range rivals {
				heal = append(heal, c.Net.Partition(rival.Host, leader.Host), c.Net.Partition(rival.Host, rivals[(i+1)%3].Host))
			}
			time.Sleep(roundTrip) // so that no rival has a longer log than the hub
			heal = append(heal, c.Net.Partition(hub.Host, leader.Host))
			testenv.Await(t, 2*election, func() error {
				if s := hub.Status(); s.Groups[0].Term == term || s.Groups[0].Leader != s.ReplicaID {
					return fmt.Errorf("%s does not lead in term %d", hub.Hostname, s.Groups[0].Term)
				}
				return nil
			})
			endPartitions(c, heal)
		}
	})
}

func endPartitions(c *testcluster.Cluster, heal []func()) {
	c.T.Helper()
	for _, h := range heal {
		h()
	}
	time.Sleep(5 * election)
	c.AwaitHealthy(time.Minute)
}
