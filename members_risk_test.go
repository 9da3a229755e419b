package quorumlock

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// While ElectionTimeout is changed by a rolling restart, each replica warns of those that have
// another one, with both values, in Status and once in the log; nothing is lost by it.
func TestElectionTimeoutsDiffer(t *testing.T) {
	skipSlow(t)
	var out lines
	c := newClusterAt(t, freeAddresses(t, 3), func(o *Options) {
		brisk(o)
		if o.ReplicaID == 1 {
			o.Logger = out.logger()
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	s, err := c.node(1).OpenSession(ctx)
	require.NoError(t, err)
	h, err := s.Acquire(ctx, "kept")
	require.NoError(t, err)
	restart := func(id uint64, timeout time.Duration) {
		o := c.options[id]
		o.ElectionTimeout = timeout
		c.options[id] = o
		c.closeNodes(id)
		c.openNodes(id)
	}
	warns := func(id uint64, says ...string) {
		t.Helper()
		eventually(t, "it warns as it should", func() bool {
			all := c.node(id).Status().Warnings
			if len(says) == 0 {
				return len(all) == 0
			}
			return len(all) == 1 && !slices.ContainsFunc(says, func(s string) bool { return !strings.Contains(all[0], s) })
		})
	}
	for _, id := range c.ids() {
		warns(id)
	}
	restart(3, 600*time.Millisecond)
	warns(1, "ElectionTimeout is 300ms on replica 1, 600ms on replica 3: it must be equal on all")
	warns(2, "300ms on replica 2, 600ms on replica 3")
	warns(3, "600ms on replica 3, 300ms on replica 1, 300ms on replica 2")
	eventually(t, "it is in the log", func() bool { return out.has("election timeouts", "600ms on replica 3") })
	restart(2, 600*time.Millisecond)
	warns(1, "600ms on replica 2, 600ms on replica 3")
	require.NoError(t, h.Validate(ctx))
	restart(1, 600*time.Millisecond)
	for _, id := range c.ids() {
		warns(id)
	}
	goesOn(t, c.nodes)
}
