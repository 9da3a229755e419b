package lockservice_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// inBothTiers runs a test with a strict name, in one of two groups, and with a fast one.
func inBothTiers(t *testing.T, test func(s *simtest.Service, name string)) {
	for _, name := range []string{"job", "fast/job"} {
		t.Run(name, func(t *testing.T) { simtest.RunService(t, 2, func(s *simtest.Service) { test(s, name) }) })
	}
}

func TestNumberedLateCopiesHaveNoEffect(t *testing.T) {
	inBothTiers(t, func(s *simtest.Service, name string) {
		t, id, reader := s.T, s.Session("worker", true), s.Session("reader", true)
		claim := func(number uint64) link.Claim { return link.Claim{Name: name, Number: number} }
		s.Grant(reader, name, 1, quorumlock.Shared())
		first := s.Grant(id, name, 1, quorumlock.Shared())
		require.NoError(t, s.At(2).ReleaseClaim(s.Ctx, id, claim(1), first.Token))
		require.Equal(t, first.Token, s.Grant(id, name, 2, quorumlock.Shared()).Token, "no token tells the two holds apart")
		require.ErrorIs(t, s.At(3).ReleaseClaim(s.Ctx, id, claim(1), first.Token), quorumlock.ErrNotHeld)
		require.ErrorIs(t, s.At(3).ReleaseClaim(s.Ctx, id, claim(1), 0), quorumlock.ErrNotHeld)
		require.ErrorIs(t, s.At(3).ReleaseClaim(s.Ctx, id, claim(2), first.Token+1), quorumlock.ErrNotHeld)
		require.Equal(t, []string{"reader", "worker"}, s.Claims(name))

		require.NoError(t, s.At(4).ReleaseClaim(s.Ctx, id, claim(2), 0))
		late := s.Session("late", true)
		require.ErrorIs(t, s.At(4).ReleaseClaim(s.Ctx, late, claim(2), 0), quorumlock.ErrNotHeld, "it overtakes its Acquire")
		for _, id := range []string{id, late} {
			_, err := s.At(5).AcquireClaim(s.Ctx, id, claim(2), 0, []quorumlock.AcquireOption{quorumlock.Shared()})
			require.ErrorIs(t, err, link.ErrClaimEnded)
		}
		require.Equal(t, []string{"reader"}, s.Claims(name))
	})
}

func TestNumberedClaimsOfOneSessionExcludeEachOther(t *testing.T) {
	inBothTiers(t, func(s *simtest.Service, name string) {
		id := s.Session("worker", true)
		first := s.Grant(id, name, 2)
		answer, _ := s.Aside(2, id, name, 1, time.Second)
		require.Empty(s.T, answer)
		require.NoError(s.T, s.At(3).ReleaseClaim(s.Ctx, id, link.Claim{Name: name, Number: 2}, 0))
		next := <-answer
		require.NoError(s.T, next.Err)
		require.Greater(s.T, next.Token, first.Token)
	})
}

func TestNumberedWaitKeepsItsPlaceBetweenCalls(t *testing.T) {
	inBothTiers(t, func(s *simtest.Service, name string) {
		t, h, id := s.T, s.Hold(name), s.Session("worker", true)
		_, hangUp := s.Aside(2, id, name, 1, time.Hour)
		go func() { _, _ = s.Nodes[3].Acquire(s.Ctx, name) }()
		hangUp()
		simtest.Elapse(2 * abandonedGraceAtMost)
		for i := range uint64(40) {
			_, _, err := s.At(1).Renew(s.Ctx, id)
			require.NoError(t, err)
			answer, _ := s.Aside(1+i%5, id, name, 1, time.Hour)
			a := <-answer
			require.ErrorIs(t, a.Err, quorumlock.ErrHeld)
			require.True(t, a.Waiting)
		}
		require.Equal(t, []string{"owner-1", "worker", "owner-3"}, s.Claims(name))
		sent := time.Now()
		answer, _ := s.Aside(4, id, name, 1, time.Hour)
		require.NoError(t, h.Release(s.Ctx))
		a := <-answer
		require.NoError(t, a.Err)
		require.Greater(t, time.Until(sent.Add(a.Lease)), time.Second)
	})
}

// abandonedGraceAtMost is how long a wait of a session without numbers outlasts its caller.
const abandonedGraceAtMost = time.Second

func TestNumberedWaitEnds(t *testing.T) {
	inBothTiers(t, func(s *simtest.Service, name string) {
		t, id := s.T, s.Session("worker", true)
		s.Hold(name)
		answer, _ := s.Aside(2, id, name, 1, time.Second)
		a := <-answer
		require.ErrorIs(t, a.Err, quorumlock.ErrHeld)
		require.False(t, a.Waiting)
		require.Equal(t, []string{"owner-1"}, s.Claims(name), "its time is over")

		s.Aside(2, id, name, 2, time.Hour)
		for range 6 {
			simtest.Elapse(2 * time.Second)
			_, _, err := s.At(1).Renew(s.Ctx, id)
			require.NoError(t, err)
		}
		require.Equal(t, []string{"owner-1"}, s.Claims(name), "it was not repeated")
	})
}

func TestNumberedWaiterThatDiesLosesItsOtherLocks(t *testing.T) {
	simtest.RunService(t, 2, func(s *simtest.Service) {
		id := s.Session("worker", true)
		s.Hold("b")
		s.Grant(id, "a", 1)
		died := time.Now()
		s.Aside(2, id, "b", 2, time.Hour) // its connection stays open
		s.Hold("a")
		require.LessOrEqual(s.T, time.Since(died), simtest.ServiceTTL)
	})
}

func TestNumberedHolderIsToldOfAForcedRelease(t *testing.T) {
	simtest.RunService(t, 2, func(s *simtest.Service) {
		t, id := s.T, s.Session("worker", true)
		s.Grant(id, "kept", 1)
		g := s.Grant(id, "forced", 2)
		s.Pause(4, true)
		s.Force("forced", g.Token)
		s.Each(func(own *simlog.Sim) { own.CatchUp(4) }) // by a snapshot
		for range 2 {
			lease, lost, err := s.At(4).Renew(s.Ctx, id)
			require.NoError(t, err)
			require.GreaterOrEqual(t, lease, sessions.Trust(simtest.ServiceTTL))
			require.Equal(t, []link.Claim{{Name: "forced", Number: 2}}, lost)
		}
		require.ErrorIs(t, s.At(3).ReleaseClaim(s.Ctx, id, link.Claim{Name: "forced", Number: 2}, g.Token), quorumlock.ErrNotHeld)
		_, lost, err := s.At(5).Renew(s.Ctx, id)
		require.NoError(t, err)
		require.Empty(t, lost)
		require.Equal(t, []string{"worker"}, s.Claims("kept"))
	})
}

func TestNumbersMustFitTheSession(t *testing.T) {
	inBothTiers(t, func(s *simtest.Service, name string) {
		for number, request := range []string{`{"session_id":"...","name":"` + name + `","number":1}`, numberedOpen} {
			id, c := s.Session("worker", number == 0), link.Claim{Name: name, Number: uint64(number)}
			_, err := s.At(2).AcquireClaim(s.Ctx, id, c, 0, simtest.Plain)
			require.ErrorIs(s.T, err, quorumlock.ErrInvalid)
			require.ErrorContains(s.T, err, request)
			require.Equal(s.T, err, s.At(2).ReleaseClaim(s.Ctx, id, c, 0))
			require.Empty(s.T, s.Claims(name))
		}
	})
}

func TestEndOfAProxySessionIsNotThatOfTheSession(t *testing.T) {
	simtest.RunService(t, 2, func(s *simtest.Service) {
		const name = "fast/job"
		t, id := s.T, s.Session("worker", true)
		s.Hold(name)
		answer, _ := s.Aside(2, id, name, 1, time.Hour)
		info, err := s.Nodes[1].Describe(s.Ctx, name)
		require.NoError(t, err)
		require.NoError(t, s.Nodes[1].Admin().ForceClose(s.Ctx, info.Waiters[0].Session, quorumlock.Audit{By: "operator", Reason: "test"}))
		require.ErrorIs(t, (<-answer).Err, link.ErrClaimEnded)

		answer, _ = s.Aside(2, id, name, 2, time.Hour)
		require.Empty(t, answer)
		require.NoError(t, s.At(3).Close(s.Ctx, id))
		require.ErrorIs(t, (<-answer).Err, quorumlock.ErrSessionExpired)
	})
}
