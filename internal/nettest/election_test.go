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
			for _, h := range heal {
				h()
			}
			time.Sleep(5 * election)
			c.awaitHealthy(time.Minute)
		}
	})
}
