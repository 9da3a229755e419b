package members_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// While ElectionTimeout is changed by a rolling restart, each replica warns of those that have
// another one, with both values, in Status and once in the log; nothing is lost by it.
func TestElectionTimeoutsDiffer(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		var out testenv.Lines
		c := testcluster.New(t, testcluster.Members(3), func(o *quorumlock.Options) {
			simtest.Brisk(o)
			if o.ReplicaID == 1 {
				o.Logger = out.Logger()
			}
		}).Up()
		ctx := testenv.Within(t, testenv.Patience)
		s, err := c.Replica(1).OpenSession(ctx)
		require.NoError(t, err)
		h, err := s.Acquire(ctx, "kept")
		require.NoError(t, err)
		restart := func(id uint64, timeout time.Duration) {
			c.Replica(id).Options.ElectionTimeout = timeout
			c.StopReplicas(id)
			c.StartReplicas(id)
		}
		warns := func(id uint64, says ...string) {
			t.Helper()
			testenv.Eventually(t, "it warns as it should", func() bool {
				all := c.Replica(id).Status().Warnings
				if len(says) == 0 {
					return len(all) == 0
				}
				return len(all) == 1 && !slices.ContainsFunc(says, func(s string) bool { return !strings.Contains(all[0], s) })
			})
		}
		for _, id := range c.IDs() {
			warns(id)
		}
		restart(3, 600*time.Millisecond)
		warns(1, "ElectionTimeout is 300ms on replica 1, 600ms on replica 3: it must be equal on all")
		warns(2, "300ms on replica 2, 600ms on replica 3")
		warns(3, "600ms on replica 3, 300ms on replica 1, 300ms on replica 2")
		testenv.Eventually(t, "it is in the log", func() bool { return out.Has("election timeouts", "600ms on replica 3") })
		restart(2, 600*time.Millisecond)
		warns(1, "600ms on replica 2, 600ms on replica 3")
		require.NoError(t, h.Validate(ctx))
		restart(1, 600*time.Millisecond)
		for _, id := range c.IDs() {
			warns(id)
		}
		simtest.GoesOn(t, c.ByID())
	})
}
