package scenarios

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/probe"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// A replica that was cut off has the first copy of a release, which its caller has repeated elsewhere.
func TestUnnumberedReleaseFixesItsHoldOnArrival(t *testing.T) {
	for _, mode := range [][]quorumlock.AcquireOption{plain, {quorumlock.Shared()}} {
		inService(t, 1, func(s *service) {
			id, token := s.session("worker", false), fencing.Token(0)
			if first := s.grant(id, "job", 0, mode...); mode != nil {
				token = first.Token
				s.grant(s.session("reader", false), "job", 0, mode...)
			}
			s.Cut(2)
			late := make(chan error)
			go func() { late <- s.at(2).Release(s.ctx, id, "job", token) }()
			simtest.Elapse(time.Second)
			require.NoError(s.t, s.at(1).Release(s.ctx, id, "job", token))
			s.grant(id, "job", 0, mode...)
			s.Heal()
			require.Error(s.t, <-late)
			require.Contains(s.t, s.claims("job"), "worker")
		})
	}
}

func TestUnnumberedReleaseOfACallerThatHasGoneIsNotBegun(t *testing.T) {
	inBothTiers(t, func(s *service, name string) {
		id := s.session("worker", false)
		s.grant(id, name, 0)
		ctx, cancel := context.WithTimeout(s.ctx, time.Millisecond) // the server reads the end of the connection
		defer cancel()
		require.Error(s.t, s.at(1).Release(ctx, id, name, 0))
		simtest.Elapse(time.Second)
		require.Equal(s.t, []string{"worker"}, s.claims(name))
	})
}

func TestUnnumberedAcquireAsksOnce(t *testing.T) {
	for _, bySnapshot := range []bool{false, true} {
		inService(t, 1, func(s *service) {
			h, id := s.hold("job"), s.session("worker", false)
			s.Pause(2, bySnapshot)
			zombie, _ := s.aside(2, id, "job", 0, time.Minute)
			s.Pause(2, true)
			require.NoError(s.t, h.Release(s.ctx))
			require.NoError(s.t, s.at(1).Release(s.ctx, id, "job", s.grant(id, "job", 0).Token))
			if bySnapshot {
				s.CatchUp(2)
			}
			s.Heal()
			require.ErrorIs(s.t, (<-zombie).err, quorumlock.ErrHeld)
			require.Empty(s.t, s.claims("job"))
		})
	}
}

func TestUnnumberedWaitKeepsItsPlace(t *testing.T) {
	for kind, repeat := range map[string]func(s *service, hangUp, again func()){
		"a proxy cuts it":       func(_ *service, hangUp, again func()) { hangUp(); simtest.Elapse(abandonedGraceAtMost / 2); again() },
		"its cancel comes late": func(_ *service, hangUp, again func()) { again(); hangUp() },
		"its time ends":         func(_ *service, _, again func()) { again() },
	} {
		t.Run(kind, func(t *testing.T) {
			inBothTiers(t, func(s *service, name string) {
				id := s.session("worker", false)
				s.hold(name)
				_, hangUp := s.aside(2, id, name, 0, 2*time.Second)
				go func() { _, _ = s.nodes[3].Acquire(s.ctx, name) }()
				simtest.Elapse(10 * time.Millisecond)
				repeat(s, hangUp, func() { s.aside(4, id, name, 0, time.Minute) })
				simtest.Elapse(5 * time.Second)
				require.Equal(s.t, []string{"owner-1", "worker", "owner-3"}, s.claims(name))
			})
		})
	}
}

// A late copy of a request takes the wait over, and its caller has gone. The call that still waits takes it back.
func TestUnnumberedCallRejoinsAnAbandonedWait(t *testing.T) {
	inBothTiers(t, func(s *service, name string) {
		h, id := s.hold(name), s.session("worker", false)
		answer, _ := s.aside(2, id, name, 0, time.Minute)
		_, hangUp := s.aside(3, id, name, 0, time.Minute)
		hangUp()
		simtest.Elapse(2 * abandonedGraceAtMost)
		require.NoError(s.t, h.Release(s.ctx))
		require.NoError(s.t, (<-answer).err)
		simtest.Elapse(2 * abandonedGraceAtMost)
		require.Equal(s.t, []string{"worker"}, s.claims(name))
	})
}

func TestUnnumberedGrantToAnAbandonedWaitIsGivenBack(t *testing.T) {
	inBothTiers(t, func(s *service, name string) {
		h, id := s.hold(name), s.session("worker", false)
		_, hangUp := s.aside(2, id, name, 0, time.Minute)
		hangUp()
		require.NoError(s.t, h.Release(s.ctx))
		simtest.Elapse(abandonedGraceAtMost * 3 / 2)
		require.Empty(s.t, s.claims(name))
	})
}

func TestUnnumberedHolderIsToldOfAForcedRelease(t *testing.T) {
	inService(t, 2, func(s *service) {
		t, id := s.t, s.session("worker", false)
		g := s.grant(id, "leader", 0)
		s.force("leader", g.Token)
		told := func() {
			_, err := s.at(2).KeepAlive(s.ctx, id)
			require.ErrorIs(t, err, quorumlock.ErrNotHeld)
			require.ErrorContains(t, err, `"leader"`)
			for i := range 2 { // its lease would speak for the lost lock too
				_, err = s.at(3).Acquire(s.ctx, id, nameIn(s.nodes[1], i, "other"), 0, plain)
				require.ErrorIs(t, err, quorumlock.ErrNotHeld)
			}
		}
		told()
		require.ErrorIs(t, s.at(4).Release(s.ctx, id, "leader", g.Token-1), quorumlock.ErrNotHeld) // a late copy, of an earlier hold
		told()
		require.ErrorIs(t, s.at(4).Release(s.ctx, id, "leader", g.Token), quorumlock.ErrNotHeld)
		_, err := s.at(2).KeepAlive(s.ctx, id)
		require.NoError(t, err)
	})
}

// The lease is not over on arrival, unless a dead caller would keep its locks for more than two TTLs. It always ends before the
// next grant on a clock that is slower by an eighth.
func TestUnnumberedLeaseAfterALongWait(t *testing.T) {
	for _, wait := range []time.Duration{time.Second, 2 * serviceTTL, 8 * serviceTTL, 10 * serviceTTL, 60 * serviceTTL} {
		inService(t, 2, func(s *service) {
			other := nameIn(s.nodes[1], 1-lab.GroupOf("job", 2), "other")
			h, id := s.hold("job"), s.session("worker", false)
			s.grant(id, other, 0)
			sent := time.Now()
			answer, _ := s.aside(2, id, "job", 0, time.Hour)
			simtest.Elapse(wait)
			require.NoError(s.t, h.Release(s.ctx))
			g := <-answer
			require.NoError(s.t, g.err)
			left := time.Until(sent.Add(g.Lease))
			require.Equal(s.t, wait <= 8*serviceTTL, left >= sessions.Trust(serviceTTL)/2, "%v after %v", left, wait)
			require.Equal(s.t, wait <= 11*serviceTTL, left > 0)
			s.hold(other)
			require.GreaterOrEqual(s.t, time.Since(sent), g.Lease*8/7)
			s.hold("job")
			require.LessOrEqual(s.t, time.Since(sent), wait+2*serviceTTL)
		})
	}
}

func TestUnnumberedAcquireAsksASlotOnce(t *testing.T) {
	inService(t, 1, func(s *service) {
		const name = "fast/job"
		h, id := s.hold(name), s.session("worker", false)
		via, _ := s.bystander(name)
		zombie, _ := s.aside(via, id, name, 0, time.Minute)
		simtest.Elapse(time.Second)
		require.Equal(s.t, []string{"owner-1", "worker"}, s.claims(name))
		probe.BreakSlotLink(s.nodes[via], lab.SlotOf(name))
		s.Cut(via)
		simtest.Elapse(time.Millisecond)
		require.NoError(s.t, h.Release(s.ctx))
		require.NoError(s.t, s.at(1).Release(s.ctx, id, name, s.grant(id, name, 0).Token))
		require.Empty(s.t, s.claims(name))
		s.Heal()
		require.ErrorIs(s.t, (<-zombie).err, server.ErrDelayed)
		require.Empty(s.t, s.claims(name))
	})
}

func TestUnnumberedRequestOnOtherTermsReplacesAnAbandonedWait(t *testing.T) {
	inService(t, 1, func(s *service) {
		id := s.session("worker", false)
		s.grant(s.session("reader", false), "job", 0, quorumlock.Shared())
		_, hangUp := s.aside(2, id, "job", 0, time.Minute)
		hangUp()
		simtest.Elapse(500 * time.Millisecond)
		_, err := s.at(2).Acquire(s.ctx, id, "job", 0, []quorumlock.AcquireOption{quorumlock.Shared()})
		require.NoError(s.t, err)
	})
}

func TestUnnumberedCallerThatWasRefusedIsNotGrantedLater(t *testing.T) {
	inService(t, 1, func(s *service) {
		h, id := s.hold("job"), s.session("worker", false)
		heard, _ := s.aside(2, id, "job", 0, 2*time.Second)
		s.aside(3, id, "job", 0, 2*time.Second) // the first copy, late
		require.NoError(s.t, s.nodes[3].Close())
		require.ErrorIs(s.t, (<-heard).err, quorumlock.ErrHeld)
		simtest.Elapse(time.Second)
		require.NoError(s.t, h.Release(s.ctx))
		for range 20 {
			simtest.Elapse(2 * time.Second)
			_, err := s.at(1).KeepAlive(s.ctx, id)
			require.NoError(s.t, err)
		}
		require.Empty(s.t, s.claims("job"))
	})
}
