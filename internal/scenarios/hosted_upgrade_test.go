package scenarios

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/simtest"
)

// atLevel9 runs a test while replica 5 keeps the cluster at the level before numbered sessions.
func atLevel9(t *testing.T, test func(s *service, upgrade func())) {
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		if o.ReplicaID == 5 {
			lab.Tune(o, 9, 0)
		}
	}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		simtest.AwaitFeatureLevel(t, nodes, 9)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		test(&service{s, t, ctx, nodes}, func() {
			require.NoError(t, nodes[5].Shutdown(ctx))
			nodes[5] = s.Open(t, s.Options(5))
			simtest.AwaitFeatureLevel(t, nodes, 10)
		})
	})
}

func TestFastLocksFromBeforeAnUpgradeAreFreeAfterARestart(t *testing.T) {
	atLevel9(t, func(s *service, upgrade func()) {
		holder, _ := s.holdFast("fast/job")
		upgrade()
		simtest.Elapse(time.Minute)
		require.NotEqual(s.t, holder, slotOwner(s.nodes[1], lab.SlotOf("fast/job")))
		require.NoError(s.t, s.nodes[holder].Close())
		s.nodes[holder] = s.Open(s.t, s.Options(holder))
		require.NoError(s.t, s.nodes[holder].Ready(s.ctx))
		simtest.Elapse(time.Minute)
		require.Empty(s.t, s.claims("fast/job"))
	})
}

func TestHostedWaitOutlastsALateCancelBeforeAnUpgrade(t *testing.T) {
	atLevel9(t, func(s *service, _ func()) {
		id := s.session("worker", false)
		s.hold("job")
		_, hangUp := s.aside(2, id, "job", 0, time.Minute)
		repeat, _ := s.aside(3, id, "job", 0, time.Minute)
		hangUp()
		simtest.Elapse(time.Second)
		require.Empty(s.t, repeat, "it was to wait for a minute")
	})
}

func TestHostedWaitsOutlastAnUpgrade(t *testing.T) {
	for _, name := range []string{"job", "fast/job"} {
		atLevel9(t, func(s *service, upgrade func()) {
			h, id := s.hold(name), s.session("worker", false)
			answer, _ := s.aside(2, id, name, 0, time.Minute)
			upgrade()
			s.Pause(4, true)
			for range 10 {
				simtest.Elapse(2 * time.Second)
				_, err := s.at(1).KeepAlive(s.ctx, id)
				require.NoError(s.t, err)
				s.CatchUp(4)
			}
			require.NoError(s.t, h.Release(s.ctx))
			require.NoError(s.t, (<-answer).err)
			require.Equal(s.t, []string{"worker"}, s.claims(name))
		})
	}
}

func TestNumberedSessionsNeedTheUpgrade(t *testing.T) {
	atLevel9(t, func(s *service, upgrade func()) {
		s.hold("fast/other") // its slot begins at the former level
		_, _, err := s.at(1).OpenNumbered(s.ctx, "worker", serviceTTL)
		require.ErrorIs(s.t, err, quorumlock.ErrFormat)
		require.ErrorContains(s.t, err, "numbered sessions need 10")
		upgrade()
		_, err = s.at(2).AcquireClaim(s.ctx, s.session("worker", true), link.Claim{Name: "fast/other", Number: 1}, 0, plain)
		require.ErrorIs(s.t, err, quorumlock.ErrHeld)
	})
}
