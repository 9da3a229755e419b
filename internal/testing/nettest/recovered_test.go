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

// In an outage every replica dials every other. Afterwards two followers have no reason to dial each other again, so the
// failures between them would stay for a minute.
func TestRecoveredReplicasAreNotUnreachable(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Peers(5)).Up().Settle()
		leader, followers := c.Roles()
		cutOff, survivor := []*testcluster.Node{leader, followers[0], followers[1]}, followers[2]
		heals := make(map[*testcluster.Node][]func())
		for _, r := range cutOff {
			for _, other := range c.Nodes {
				if other != r {
					heals[r] = append(heals[r], c.Net.Partition(r.Host, other.Host))
				}
			}
		}
		testenv.Await(t, time.Minute, func() error {
			if all := survivor.Status().Unreachable; len(all) != len(cutOff) {
				return fmt.Errorf("unreachable: %v", all)
			}
			return nil
		})
		for _, err := range survivor.Status().Unreachable {
			var dated interface{ FailedAt() time.Time }
			require.ErrorAs(t, err, &dated)
			require.WithinDuration(t, time.Now(), dated.FailedAt(), 20*election)
		}

		// The last one returns when the others have a leader already.
		for _, r := range cutOff {
			for _, heal := range heals[r] {
				heal()
			}
			if r == followers[0] {
				survivor.RequireLocks(time.Minute)
			}
		}
		c.AwaitHealthy(time.Minute)
		testenv.Await(t, 20*election, func() error {
			for _, r := range c.Nodes {
				if all := r.Status().Unreachable; len(all) > 0 {
					return fmt.Errorf("%s: %v", r.Hostname, all)
				}
			}
			return nil
		})
	})
}
