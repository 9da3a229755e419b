package replica

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/lab"
)

// Callers grow their timeout only if their ctx has ended, so the engine must not give up before that.
func TestMembershipUsesItsWholeTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := lab.NewPeerFaults(1)
		c := newSimulatedReplicas(t, 3, func(o *Config) { o.Faults = network })
		c.openAll()
		c.propose(1, "met by all")
		c.settle()
		r := c.running[1].host.(*Replica)
		network.Isolate(1)
		ctx, cancel := context.WithTimeout(t.Context(), r.tick*9/10)
		defer cancel()
		_, err := r.Group(0).Membership(ctx)
		require.Error(t, err)
		require.Error(t, ctx.Err())
	})
}
