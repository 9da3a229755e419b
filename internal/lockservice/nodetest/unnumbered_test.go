package lockservice_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// A replica that was cut off has the first copy of a release, which its caller has repeated elsewhere.
func TestUnnumberedReleaseFixesItsHoldOnArrival(t *testing.T) {
	for _, mode := range [][]quorumlock.AcquireOption{simtest.Plain, {quorumlock.Shared()}} {
		simtest.RunService(t, 1, func(s *simtest.Service) {
			id, token := s.Session("worker", false), fencing.Token(0)
			if first := s.Grant(id, "job", 0, mode...); mode != nil {
				token = first.Token
				s.Grant(s.Session("reader", false), "job", 0, mode...)
			}
			s.Cut(2)
			late := make(chan error)
			go func() { late <- s.At(2).Release(s.Ctx, id, "job", token) }()
			simtest.Elapse(time.Second)
			require.NoError(s.T, s.At(1).Release(s.Ctx, id, "job", token))
			s.Grant(id, "job", 0, mode...)
			s.Heal()
			require.Error(s.T, <-late)
			require.Contains(s.T, s.Claims("job"), "worker")
		})
	}
}

func TestUnnumberedReleaseOfACallerThatHasGoneIsNotBegun(t *testing.T) {
	inBothTiers(t, func(s *simtest.Service, name string) {
		id := s.Session("worker", false)
		s.Grant(id, name, 0)
		ctx, cancel := context.WithTimeout(s.Ctx, time.Millisecond) // the server reads the end of the connection
		defer cancel()
		require.Error(s.T, s.At(1).Release(ctx, id, name, 0))
		simtest.Elapse(time.Second)
		require.Equal(s.T, []string{"worker"}, s.Claims(name))
	})
}

func TestUnnumberedAcquireAsksOnce(t *testing.T) {
	for _, bySnapshot := range []bool{false, true} {
		simtest.RunService(t, 1, func(s *simtest.Service) {
			h, id := s.Hold("job"), s.Session("worker", false)
			s.Pause(2, bySnapshot)
			zombie, _ := s.Aside(2, id, "job", 0, time.Minute)
			s.Pause(2, true)
			require.NoError(s.T, h.Release(s.Ctx))
			token := s.Grant(id, "job", 0).Token
			require.NoError(s.T, s.At(1).Release(s.Ctx, id, "job", token))
			if bySnapshot {
				s.CatchUp(2)
			}
			s.Heal()
			if late := <-zombie; late.Err == nil && !bySnapshot { // it has looked between the entries of the grant and the release
				require.Equal(s.T, token, late.Token)
			} else {
				require.ErrorIs(s.T, late.Err, quorumlock.ErrHeld)
			}
			require.Empty(s.T, s.Claims("job"))
		})
	}
}

func TestUnnumberedWaitKeepsItsPlace(t *testing.T) {
	for kind, repeat := range map[string]func(s *simtest.Service, hangUp, again func()){
		"a proxy cuts it": func(_ *simtest.Service, hangUp, again func()) {
			hangUp()
			simtest.Elapse(abandonedGraceAtMost / 2)
			again()
		},
		"its cancel comes late": func(_ *simtest.Service, hangUp, again func()) { again(); hangUp() },
		"its time ends":         func(_ *simtest.Service, _, again func()) { again() },
	} {
		t.Run(kind, func(t *testing.T) {
			inBothTiers(t, func(s *simtest.Service, name string) {
				id := s.Session("worker", false)
				s.Hold(name)
				_, hangUp := s.Aside(2, id, name, 0, 2*time.Second)
				go func() { _, _ = s.Nodes[3].Acquire(s.Ctx, name) }()
				simtest.Elapse(10 * time.Millisecond)
				repeat(s, hangUp, func() { s.Aside(4, id, name, 0, time.Minute) })
				simtest.Elapse(5 * time.Second)
				require.Equal(s.T, []string{"owner-1", "worker", "owner-3"}, s.Claims(name))
			})
		})
	}
}

// A late copy of a request takes the wait over, and its caller has gone. The call that still waits takes it back.
func TestUnnumberedCallRejoinsAnAbandonedWait(t *testing.T) {
	inBothTiers(t, func(s *simtest.Service, name string) {
		h, id := s.Hold(name), s.Session("worker", false)
		answer, _ := s.Aside(2, id, name, 0, time.Minute)
		_, hangUp := s.Aside(3, id, name, 0, time.Minute)
		hangUp()
		simtest.Elapse(2 * abandonedGraceAtMost)
		require.NoError(s.T, h.Release(s.Ctx))
		require.NoError(s.T, (<-answer).Err)
		simtest.Elapse(2 * abandonedGraceAtMost)
		require.Equal(s.T, []string{"worker"}, s.Claims(name))
	})
}

func TestUnnumberedGrantToAnAbandonedWaitIsGivenBack(t *testing.T) {
	inBothTiers(t, func(s *simtest.Service, name string) {
		h, id := s.Hold(name), s.Session("worker", false)
		_, hangUp := s.Aside(2, id, name, 0, time.Minute)
		hangUp()
		require.NoError(s.T, h.Release(s.Ctx))
		simtest.Elapse(abandonedGraceAtMost * 3 / 2)
		require.Empty(s.T, s.Claims(name))
	})
}

func TestUnnumberedHolderIsToldOfAForcedRelease(t *testing.T) {
	simtest.RunService(t, 2, func(s *simtest.Service) {
		t, id := s.T, s.Session("worker", false)
		g := s.Grant(id, "leader", 0)
		s.Force("leader", g.Token)
		told := func() {
			_, err := s.At(2).KeepAlive(s.Ctx, id)
			require.ErrorIs(t, err, quorumlock.ErrNotHeld)
			require.ErrorContains(t, err, `"leader"`)
			for i := range 2 { // its lease would speak for the lost lock too
				_, err = s.At(3).Acquire(s.Ctx, id, simtest.NameIn(s.Nodes[1], i, "other"), 0, simtest.Plain)
				require.ErrorIs(t, err, quorumlock.ErrNotHeld)
			}
		}
		told()
		require.ErrorIs(t, s.At(4).Release(s.Ctx, id, "leader", g.Token-1), quorumlock.ErrNotHeld) // a late copy, of an earlier hold
		told()
		require.ErrorIs(t, s.At(4).Release(s.Ctx, id, "leader", g.Token), quorumlock.ErrNotHeld)
		_, err := s.At(2).KeepAlive(s.Ctx, id)
		require.NoError(t, err)
	})
}

// The lease is not over on arrival, unless a dead caller would keep its locks for more than two TTLs. It always ends before the
// next grant on a clock that is slower by an eighth.
func TestUnnumberedLeaseAfterALongWait(t *testing.T) {
	waits := []time.Duration{time.Second, 2 * simtest.ServiceTTL, 8 * simtest.ServiceTTL, 10 * simtest.ServiceTTL, 60 * simtest.ServiceTTL}
	for _, wait := range waits[:testenv.Sized(t, len(waits), 2)] {
		simtest.RunService(t, 2, func(s *simtest.Service) {
			other := simtest.NameIn(s.Nodes[1], 1-shard.GroupOf("job", 2), "other")
			h, id := s.Hold("job"), s.Session("worker", false)
			s.Grant(id, other, 0)
			sent := time.Now()
			answer, _ := s.Aside(2, id, "job", 0, time.Hour)
			simtest.Elapse(wait)
			require.NoError(s.T, h.Release(s.Ctx))
			g := <-answer
			require.NoError(s.T, g.Err)
			left := time.Until(sent.Add(g.Lease))
			require.Equal(s.T, wait <= 8*simtest.ServiceTTL, left >= sessions.Trust(simtest.ServiceTTL)/2, "%v after %v", left, wait)
			require.Equal(s.T, wait <= 11*simtest.ServiceTTL, left > 0)
			s.Hold(other)
			require.GreaterOrEqual(s.T, time.Since(sent), g.Lease*8/7)
			s.Hold("job")
			require.LessOrEqual(s.T, time.Since(sent), wait+2*simtest.ServiceTTL)
		})
	}
}

func TestUnnumberedRequestOnOtherTermsReplacesAnAbandonedWait(t *testing.T) {
	simtest.RunService(t, 1, func(s *simtest.Service) {
		id := s.Session("worker", false)
		s.Grant(s.Session("reader", false), "job", 0, quorumlock.Shared())
		_, hangUp := s.Aside(2, id, "job", 0, time.Minute)
		hangUp()
		simtest.Elapse(500 * time.Millisecond)
		_, err := s.At(2).Acquire(s.Ctx, id, "job", 0, []quorumlock.AcquireOption{quorumlock.Shared()})
		require.NoError(s.T, err)
	})
}

func TestUnnumberedCallerThatWasRefusedIsNotGrantedLater(t *testing.T) {
	simtest.RunService(t, 1, func(s *simtest.Service) {
		h, id := s.Hold("job"), s.Session("worker", false)
		heard, _ := s.Aside(2, id, "job", 0, 2*time.Second)
		s.Aside(3, id, "job", 0, 2*time.Second) // the first copy, late
		require.NoError(s.T, s.Nodes[3].Close())
		require.ErrorIs(s.T, (<-heard).Err, quorumlock.ErrHeld)
		simtest.Elapse(time.Second)
		require.NoError(s.T, h.Release(s.Ctx))
		for range 20 {
			simtest.Elapse(2 * time.Second)
			_, err := s.At(1).KeepAlive(s.Ctx, id)
			require.NoError(s.T, err)
		}
		require.Empty(s.T, s.Claims("job"))
	})
}
