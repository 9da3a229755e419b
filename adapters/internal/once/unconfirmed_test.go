package once

import (
	"context"
	"log"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

const patience = 3 * time.Second

// A service is three instances with one job, and without a logger.
type service struct {
	*locktest.Cluster
	t          *testing.T
	claims     map[uint64]*Claims
	defaultLog testenv.Lines
}

func withService(t *testing.T, test func(t *testing.T, s *service)) {
	synctest.Test(t, func(t *testing.T) {
		s := &service{t: t, claims: make(map[uint64]*Claims)}
		defer log.SetOutput(log.Writer())
		log.SetOutput(&s.defaultLog)
		s.Cluster = locktest.New(t, locktest.Config{Instances: 3, Seed: testenv.Seed(t), Options: func(o *quorumlock.Options) { o.Logger = nil }})
		for _, id := range s.Replicas() {
			s.claims[id] = NewClaims(s.Node(id), "job", patience)
		}
		test(t, s)
	})
}

// cutOff isolates instances, and returns a planned time for which instance 1 then fails to claim the run.
func (s *service) cutOff(ids ...uint64) time.Time {
	s.Isolate(ids...)
	time.Sleep(patience) // the links break, so the claim is never sent
	planned := time.Now()
	_, err := s.claims[1].Claim(s.t.Context(), planned)
	require.ErrorIs(s.t, err, quorumlock.ErrNoQuorum)
	require.ErrorIs(s.t, err, context.DeadlineExceeded)
	return planned
}

func (s *service) win(id uint64, planned time.Time) {
	won, err := s.claims[id].Claim(s.t.Context(), planned)
	require.NoError(s.t, err)
	require.True(s.t, won)
}

func (s *service) heal() {
	s.Heal()
	for _, id := range s.Replicas() {
		_, err := s.Node(id).Jobs(s.t.Context(), "")
		require.NoError(s.t, err)
	}
}

// settled returns the job's statistics once c has no unconfirmed run left.
func settled(t *testing.T, c *Claims) quorumlock.JobStats {
	require.Eventually(t, func() bool {
		c.lock(context.Background())
		defer c.unlock()
		return !c.isWatching
	}, time.Minute, 100*time.Millisecond)
	synctest.Wait()
	return c.jobs.Stats.Get("job")
}

func TestRunLostInAnOutageIsReported(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		s.cutOff(1, 2, 3)
		s.heal()
		stats := settled(t, s.claims[1])
		require.EqualValues(t, 1, stats.Skips)
		require.WithinDuration(t, time.Now(), stats.LastSkip, time.Second)
		require.Equal(t, 1, s.defaultLog.Count("WARN runs skipped", "job=job"), s.defaultLog.String())
	})
}

func TestNextClaimDoesNotHideALostRun(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		s.cutOff(1, 2, 3)
		s.cutOff(1, 2, 3)
		s.heal()
		s.win(1, time.Now())
		require.EqualValues(t, 2, settled(t, s.claims[1]).Skips)
	})
}

func TestRunOfAnotherProcessIsNoSkip(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		s.win(2, s.cutOff(1))
		s.heal()
		require.Zero(t, settled(t, s.claims[1]))
	})
}

func TestRunOfALateProcessIsNoSkip(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		planned := s.cutOff(1)
		s.heal()
		time.Sleep(patience / 2)
		s.win(2, planned)
		require.Zero(t, settled(t, s.claims[1]))
	})
}

func TestRunBehindALaterClaimIsUnknown(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		planned := s.cutOff(1)
		s.win(2, planned)
		s.win(2, time.Now())
		s.heal()
		require.Equal(t, quorumlock.JobStats{LastUnknown: planned.Truncate(time.Millisecond).UTC()}, settled(t, s.claims[1]))
		require.False(t, s.defaultLog.Has("runs skipped", "job=job"))
	})
}

func TestClaimThatCommitsAfterItsTimeoutIsASkip(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		s.win(1, time.Now())
		time.Sleep(time.Second)
		for _, id := range s.Replicas() {
			s.SlowDisk(id, 50*time.Millisecond)
		}
		planned := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 25*time.Millisecond)
		defer cancel()
		_, err := s.claims[1].Claim(ctx, planned)
		require.Error(t, err)
		require.EqualValues(t, 1, settled(t, s.claims[1]).Skips)
		record, err := s.claims[1].readRecord(t.Context())
		require.NoError(t, err)
		require.Equal(t, planned.UnixMilli(), record.Tick)
	})
}

func TestRunLostWithItsClusterIsASkip(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		require.NoError(t, s.Crash(2, 3))
		s.cutOff()
		require.NoError(t, s.Remove(t.Context(), 2, 3))
		require.EqualValues(t, 1, settled(t, s.claims[1]).Skips)
	})
}

func TestShutdownIsNoSkip(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		s.Isolate(1)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		_, err := s.claims[1].Claim(ctx, time.Now())
		require.ErrorIs(t, err, context.Canceled)
		s.heal()
		require.Zero(t, settled(t, s.claims[1]))

		require.NoError(t, s.Remove(t.Context(), 1))
		_, err = NewSingleton(s.Node(1), "job", patience, nil).TryBegin(t.Context())
		require.ErrorIs(t, err, quorumlock.ErrClosed)
		require.Zero(t, settled(t, s.claims[1]))
	})
}

func TestFirstDeploymentIsNoSkip(t *testing.T) {
	for _, deployment := range []testcluster.Deployment{testcluster.Members(3), testcluster.Discover(3)} {
		synctest.Test(t, func(t *testing.T) {
			c := testcluster.New(t, deployment)
			c.Start(c.Nodes[0])
			claims := NewClaims(c.Nodes[0].Node, "job", patience)
			planned := time.Now()
			_, err := claims.Claim(t.Context(), planned)
			require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
			c.Start(c.Nodes[1:]...)
			require.Equal(t, quorumlock.JobStats{LastUnknown: planned.Truncate(time.Millisecond).UTC()}, settled(t, claims), "%T", deployment)
		})
	}
}

func TestRunBehindAClaimInTheFutureIsASkip(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		_, err := s.Node(2).ClaimTick(t.Context(), "job", time.Now().Add(time.Hour).UnixMilli())
		require.NoError(t, err)
		_, err = s.claims[1].Claim(t.Context(), time.Now())
		require.ErrorIs(t, err, quorumlock.ErrTickAhead)
		require.EqualValues(t, 1, settled(t, s.claims[1]).Skips)
	})
}

func TestOutageBeforeTheSingletonLockIsASkip(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		s.Isolate(1)
		_, err := NewSingleton(s.Node(1), "job", patience, nil).TryBegin(t.Context())
		require.Error(t, err)
		require.EqualValues(t, 1, settled(t, s.claims[1]).Skips)
	})
}

// TryAcquire gives up in an outage, but the run is already claimed.
func TestSingletonWaitsForTheEndOfAnOutage(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		s.Isolate(1)
		time.AfterFunc(10*time.Second, s.Heal)
		end, err := NewSingleton(s.Node(1), "job", time.Minute, nil).TryBegin(t.Context())
		require.NoError(t, err)
		require.NoError(t, end(t.Context()))
	})
}

func TestOutageThatEndsLateInTheNextClaimIsASkip(t *testing.T) {
	testenv.SkipSlow(t)
	withService(t, func(t *testing.T, s *service) {
		s.claims[1] = NewClaims(s.Node(1), "job", 40*time.Second)
		s.cutOff(1, 2, 3)
		time.AfterFunc(36500*time.Millisecond, s.Heal)
		s.win(1, time.Now())
		require.EqualValues(t, 1, settled(t, s.claims[1]).Skips)
	})
}
