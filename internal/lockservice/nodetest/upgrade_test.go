package lockservice_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// atLevel8 runs a test while replica 5 keeps the cluster at the level of release cee3eef, which has no numbered sessions.
func atLevel8(t *testing.T, test func(s *simtest.Service, upgrade func())) {
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		probe.Tune(o, wire.Version, 0) // without a floor
		if o.ReplicaID == 5 {
			probe.Tune(o, 8, 0)
		}
	}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		simtest.AwaitFeatureLevel(t, nodes, 8)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		test(&simtest.Service{Sim: s, T: t, Ctx: ctx, Nodes: nodes}, func() {
			require.NoError(t, nodes[5].Shutdown(ctx))
			nodes[5] = s.Open(t, s.Options(5))
			simtest.AwaitFeatureLevel(t, nodes, 10)
		})
	})
}

func TestFastLocksFromBeforeAnUpgradeAreFreeAfterARestart(t *testing.T) {
	atLevel8(t, func(s *simtest.Service, upgrade func()) {
		holder, _ := s.HoldFast("fast/job")
		upgrade()
		simtest.Elapse(time.Minute)
		require.NotEqual(s.T, holder, simtest.SlotOwner(s.Nodes[1], shard.SlotOf("fast/job")))
		require.NoError(s.T, s.Nodes[holder].Close())
		s.Nodes[holder] = s.Open(s.T, s.Options(holder))
		require.NoError(s.T, s.Nodes[holder].Ready(s.Ctx))
		simtest.Elapse(time.Minute)
		require.Empty(s.T, s.Claims("fast/job"))
	})
}

// A log of level 8 has no command that only finds a claim, and a slot keeps that level after the upgrade.
func TestUnnumberedHoldsOutlastAnUpgrade(t *testing.T) {
	for _, name := range []string{"job", "fast/job"} {
		atLevel8(t, func(s *simtest.Service, upgrade func()) {
			id := s.Session("worker", false)
			token := s.Grant(id, name, 0).Token
			for _, step := range []func(){upgrade, func() { require.NoError(s.T, s.At(3).ReleaseClaim(s.Ctx, id, link.Claim{Name: name}, token)) }} {
				g, err := s.At(2).AcquireClaim(s.Ctx, id, link.Claim{Name: name}, 0, simtest.Plain)
				require.NoError(s.T, err)
				require.Equal(s.T, token, g.Token)
				step()
			}
			requireNoNewClaim(s, id, name)
			require.Empty(s.T, s.Claims(name))
		})
	}
}

func TestNumberedSessionsNeedTheUpgrade(t *testing.T) {
	atLevel8(t, func(s *simtest.Service, upgrade func()) {
		s.Hold("fast/other") // its slot begins at the former level
		_, _, err := s.At(1).OpenNumbered(s.Ctx, "worker", simtest.ServiceTTL)
		require.ErrorIs(s.T, err, quorumlock.ErrFormat)
		require.ErrorContains(s.T, err, "numbered sessions need 10")
		upgrade()
		_, err = s.At(2).AcquireClaim(s.Ctx, s.Session("worker", true), link.Claim{Name: "fast/other", Number: 1}, 0, simtest.Plain)
		require.ErrorIs(s.T, err, quorumlock.ErrHeld)
	})
}
