package lockservice_test

import (
	"context"
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A log of level 8 has other rules for the claims of a session. A hold that began under those ends under today's.
func TestUnnumberedHoldOutlastsAnUpgrade(t *testing.T) {
	const level = 8
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) { probe.Tune(o, level, 0) },
		func(t *testing.T, sim *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
			simtest.AwaitFeatureLevel(t, nodes, level)
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			s := &simtest.Service{Sim: sim, T: t, Ctx: ctx, Nodes: nodes}
			id := s.Session("worker", false)
			token := s.Grant(id, "job", 0).Token
			require.Equal(t, []int{level}, simtest.LevelsInForce(nodes))

			simtest.CloseAll(t, nodes)
			maps.Copy(nodes, sim.OpenAll(t))
			g, err := s.At(2).AcquireClaim(ctx, id, link.Claim{Name: "job"}, 0, simtest.Plain)
			require.NoError(t, err)
			require.Equal(t, token, g.Token)
			require.Equal(t, wire.FloorVersion, nodes[2].Status().Level)
			require.NoError(t, s.At(3).ReleaseClaim(ctx, id, link.Claim{Name: "job"}, token))
			requireNoNewClaim(s, id, "job")
			require.Empty(t, s.Claims("job"))
		})
}
