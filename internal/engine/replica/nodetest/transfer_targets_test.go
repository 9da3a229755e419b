package replica_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The engine knows which followers are there, and which of them are behind.
func TestSuccessors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Members(5), simtest.Brisk).Up()
		followers := c.FollowerIDs()
		behind, dead, well := followers[0], followers[1], followers[2]
		for id := range c.ByID() {
			if id != behind {
				c.Faults.CutOneWay(id, behind) // so it is heard, and hears nothing
			}
		}
		c.StopReplicas(dead)
		testenv.Eventually(t, "they are told apart", func() bool {
			leader, _ := probe.Engine(c.Replica(well).Node, 0).Leader()
			n := c.ByID()[leader]
			if n == nil || n.Do(simtest.Soon(t), "job", func(context.Context, fencing.Token) error { return nil }) != nil {
				return false
			}
			next := probe.Engine(n, 0).TransferTargets()
			return len(next) == 3 && next[2] == behind
		})
	})
}
