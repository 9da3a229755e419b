package nettest

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// With a bare majority, any two candidates split the vote. Each split costs most of an election timeout, and three outlast a lease.
func TestBareMajorityOnLongPathsElectsInOneTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, newNetwork(), "production", 5)
		c.each(func(r *replica) { r.host.SetRoundTrip(election / 10) })
		c.up()
		for range 25 {
			leader, followers := c.roles()
			term := leader.Status().Groups[0].Term
			var heal []func()
			for _, lost := range []*replica{leader, followers[0]} {
				for _, r := range followers[1:] {
					heal = append(heal, c.net.Partition(lost.host, r.host))
				}
			}
			survivor := followers[1]
			await(t, 10*election, func() error {
				if g := survivor.Status().Groups[0]; g.Term == term || g.Leader == 0 {
					return fmt.Errorf("no new leader in term %d", g.Term)
				}
				return nil
			})
			require.Equal(t, term+1, survivor.Status().Groups[0].Term)
			c.endPartitions(heal)
		}
	})
}

// Only one replica reaches a majority, and it has the highest id of the survivors. Its rivals keep asking for pre-votes and cannot
// win, so they may delay it by only a round trip.
func TestRivalsWithoutMajorityDoNotDelayElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrip = election / 10
		c := newCluster(t, newNetwork(), "production", 5).byMembers()
		c.each(func(r *replica) { r.host.SetRoundTrip(roundTrip) })
		c.up()
		for range 15 {
			leader, followers := c.roles()
			rivals, hub := followers[:3], followers[3]
			term := leader.Status().Groups[0].Term
			var heal []func()
			for i, rival := range rivals {
				heal = append(heal, c.net.Partition(rival.host, leader.host), c.net.Partition(rival.host, rivals[(i+1)%3].host))
			}
			time.Sleep(roundTrip) // so that no rival has a longer log than the hub
			heal = append(heal, c.net.Partition(hub.host, leader.host))
			await(t, 2*election, func() error {
				if s := hub.Status(); s.Groups[0].Term == term || s.Groups[0].Leader != s.ReplicaID {
					return fmt.Errorf("%s does not lead in term %d", hub.name, s.Groups[0].Term)
				}
				return nil
			})
			c.endPartitions(heal)
		}
	})
}

func (c *cluster) endPartitions(heal []func()) {
	c.t.Helper()
	for _, h := range heal {
		h()
	}
	time.Sleep(5 * election)
	c.awaitHealthy(time.Minute)
}
