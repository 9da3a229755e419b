package asynqlock

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/redistest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

const year = 365 * 24 * time.Hour

// A replica's clock was a year ahead when it claimed a time. What the others are refused from then
// on is told to PostEnqueueFunc, and once the job is forgotten its task is enqueued. A scheduler
// whose clock is a year ahead of its node's claims nothing.
func TestAClockThatWasAYearAhead(t *testing.T) {
	t.Parallel()
	redis := asynq.RedisClientOpt{Addr: redistest.Start(t).Address}
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	nodes := testcluster.Locktest(t, locktest.Config{})
	won, err := nodes.Node(1).ClaimTick(ctx, "nightly", time.Now().Add(year).UnixMilli())
	require.NoError(t, err)
	require.True(t, won)

	told, enqueued := make(chan error, 100), make(chan string, 100)
	start := func(job, leader string, clock func() time.Time) {
		s := NewScheduler(nodes.Node(2), redis, Options{Clock: clock, Leader: leader, Scheduler: asynq.SchedulerOpts{LogLevel: asynq.FatalLevel,
			PostEnqueueFunc: func(info *asynq.TaskInfo, err error) {
				if err != nil {
					told <- err
				} else if info != nil {
					enqueued <- info.Type
				}
			}}})
		_, err := s.Register(job, "@every 1s", asynq.NewTask(job, nil))
		require.NoError(t, err)
		require.NoError(t, s.Start())
		t.Cleanup(func() { require.NoError(t, s.Shutdown()) })
	}
	start("nightly", "one", nil)
	require.ErrorIs(t, receive(ctx, t, told), quorumlock.ErrTickAhead)
	require.Empty(t, enqueued)
	require.NoError(t, nodes.Node(2).Admin().ForgetJob(ctx, "nightly"))
	require.Equal(t, "nightly", receive(ctx, t, enqueued))

	start("ahead", "another", func() time.Time { return time.Now().Add(year) })
	var tick *quorumlock.TickError
	for tick == nil || tick.Job == "nightly" { // which was told before it was forgotten
		err := receive(ctx, t, told)
		require.True(t, errors.As(err, &tick), "%v", err)
	}
	jobs, err := nodes.Node(2).Jobs(ctx, "ahead")
	require.NoError(t, err)
	require.Empty(t, jobs)
}

func receive[T any](ctx context.Context, t *testing.T, c <-chan T) (x T) {
	t.Helper()
	select {
	case x = <-c:
	case <-ctx.Done():
		t.Fatal(ctx.Err())
	}
	return x
}
