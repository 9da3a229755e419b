package lockservice_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockservice"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// numberedOpen is the request that a refusal shows for the sessions of these tests.
const numberedOpen = `OpenSession with {"client":"worker","ttl_ms":10000,"numbered":true}`

// requireNoNewClaim asks for a name that the session does not hold.
func requireNoNewClaim(s *simtest.Service, id, name string) {
	s.T.Helper()
	for replica := range s.Nodes { // one owns the slot of a fast name, and the others forward
		_, err := s.At(replica).AcquireClaim(s.Ctx, id, link.Claim{Name: name}, time.Minute, simtest.Plain)
		require.ErrorIs(s.T, err, quorumlock.ErrInvalid)
		require.ErrorContains(s.T, err, numberedOpen)
	}
}

func TestUnnumberedSessionIsRefused(t *testing.T) {
	simtest.RunService(t, 1, func(s *simtest.Service) {
		_, _, err := s.At(1).Open(s.Ctx, "worker", simtest.ServiceTTL)
		require.ErrorIs(s.T, err, quorumlock.ErrInvalid)
		require.ErrorContains(s.T, err, numberedOpen)
		live, err := s.Nodes[1].Sessions(s.Ctx)
		require.NoError(s.T, err)
		require.Empty(s.T, live)
	})
}

func TestUnnumberedSessionKeepsItsLockButGetsNoOther(t *testing.T) {
	inBothTiers(t, func(s *simtest.Service, name string) {
		t, id := s.T, s.Session("worker", false)
		token := s.Grant(id, name, 0).Token
		for i := range uint64(15) { // for longer than the TTL, at each replica
			simtest.Elapse(time.Second)
			_, _, err := s.At(1+i%5).Renew(s.Ctx, id)
			require.NoError(t, err)
			g, err := s.At(1+i%5).AcquireClaim(s.Ctx, id, link.Claim{Name: name}, time.Minute, simtest.Plain)
			require.NoError(t, err)
			require.Equal(t, token, g.Token)
			require.Greater(t, g.Lease, time.Second)
		}
		require.NoError(t, s.At(2).ReleaseClaim(s.Ctx, id, link.Claim{Name: name}, 0))
		requireNoNewClaim(s, id, name) // so there is no later hold that a copy of the Release could end
		require.Empty(t, s.Claims(name))
		require.NoError(t, s.At(3).Close(s.Ctx, id))
	})
}

// The replica that has made a claim stops responding, and the caller repeats its Acquire at another.
func TestUnnumberedRepeatReportsAGrantAndEndsAWait(t *testing.T) {
	for _, granted := range []bool{false, true} {
		simtest.RunService(t, 1, func(s *simtest.Service) {
			h, id := s.Hold("job"), s.Session("worker", false)
			s.Pause(2, true)
			ctx, hangUp := context.WithTimeout(lockservice.ProbeAsEarlierRelease(s.Ctx), 100*time.Millisecond)
			defer hangUp()
			_, err := s.At(2).AcquireClaim(ctx, id, link.Claim{Name: "job"}, time.Minute, simtest.Plain)
			require.ErrorIs(s.T, err, context.DeadlineExceeded)
			require.Equal(s.T, []string{"owner-1", "worker"}, s.Claims("job"))
			if granted {
				require.NoError(s.T, h.Release(s.Ctx))
			}
			g, err := s.At(3).AcquireClaim(s.Ctx, id, link.Claim{Name: "job"}, time.Minute, simtest.Plain)
			if granted {
				require.NoError(s.T, err)
				require.Greater(s.T, g.Token, h.Token())
			} else {
				require.ErrorContains(s.T, err, numberedOpen)
				require.Equal(s.T, []string{"owner-1"}, s.Claims("job"))
			}
			s.Pause(2, false)
		})
	}
}

// The wait would otherwise outlast its timeout, and become a hold that no call has reported.
func TestUnnumberedRepeatThatHangsUpProlongsNoWait(t *testing.T) {
	simtest.RunService(t, 1, func(s *simtest.Service) {
		h, id := s.Hold("job"), s.Session("worker", false)
		hangUpAt := func(ctx context.Context, replica uint64) {
			s.Pause(replica, true)
			time.AfterFunc(200*time.Millisecond, func() { s.Pause(replica, false) })
			ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			_, err := s.At(replica).AcquireClaim(ctx, id, link.Claim{Name: "job"}, time.Minute, simtest.Plain)
			require.Error(s.T, err)
		}
		keepAlive := func(seconds int) {
			for range seconds {
				simtest.Elapse(time.Second)
				_, _, err := s.At(1).Renew(s.Ctx, id)
				require.NoError(s.T, err)
			}
		}
		hangUpAt(lockservice.ProbeAsEarlierRelease(s.Ctx), 2)
		keepAlive(7)
		require.Equal(s.T, []string{"owner-1", "worker"}, s.Claims("job"))
		hangUpAt(s.Ctx, 3)
		keepAlive(6)
		require.NoError(s.T, h.Release(s.Ctx))
		keepAlive(2)
		require.Empty(s.T, s.Claims("job"))
	})
}

// A replica that lags must not tell the caller that it lacks a hold which another replica has just reported.
func TestUnnumberedRepeatAtAReplicaThatLags(t *testing.T) {
	simtest.RunService(t, 1, func(s *simtest.Service) {
		id := s.Session("worker", false)
		s.Pause(2, true)
		token := s.Grant(id, "job", 0).Token
		answer, _ := s.Aside(2, id, "job", 0, 0)
		s.Pause(2, false)
		g := <-answer
		require.NoError(s.T, g.Err)
		require.Equal(s.T, token, g.Token)
	})
}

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
			go func() { late <- s.At(2).ReleaseClaim(s.Ctx, id, link.Claim{Name: "job"}, token) }()
			simtest.Elapse(time.Second)
			require.NoError(s.T, s.At(1).ReleaseClaim(s.Ctx, id, link.Claim{Name: "job"}, token))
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
		require.Error(s.T, s.At(1).ReleaseClaim(ctx, id, link.Claim{Name: name}, 0))
		simtest.Elapse(time.Second)
		require.Equal(s.T, []string{"worker"}, s.Claims(name))
	})
}

func TestUnnumberedHolderIsToldOfAForcedRelease(t *testing.T) {
	simtest.RunService(t, 2, func(s *simtest.Service) {
		t, id := s.T, s.Session("worker", false)
		kept := []string{simtest.NameIn(s.Nodes[1], 0, "kept"), simtest.NameIn(s.Nodes[1], 1, "kept")}
		for _, name := range kept {
			s.Grant(id, name, 0)
		}
		g := s.Grant(id, "leader", 0)
		s.Force("leader", g.Token)
		told := func() {
			_, _, err := s.At(2).Renew(s.Ctx, id)
			require.ErrorIs(t, err, quorumlock.ErrNotHeld)
			require.ErrorContains(t, err, `"leader"`)
			for _, name := range kept { // its lease would speak for the lost lock too
				_, err = s.At(3).AcquireClaim(s.Ctx, id, link.Claim{Name: name}, 0, simtest.Plain)
				require.ErrorIs(t, err, quorumlock.ErrNotHeld)
			}
		}
		told()
		require.ErrorIs(t, s.At(4).ReleaseClaim(s.Ctx, id, link.Claim{Name: "leader"}, g.Token-1), quorumlock.ErrNotHeld) // a late copy, of an earlier hold
		told()
		require.ErrorIs(t, s.At(4).ReleaseClaim(s.Ctx, id, link.Claim{Name: "leader"}, g.Token), quorumlock.ErrNotHeld)
		_, _, err := s.At(2).Renew(s.Ctx, id)
		require.NoError(t, err)
	})
}
