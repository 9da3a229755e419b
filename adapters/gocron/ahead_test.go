package gocronlock

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/jonboulle/clockwork"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

const year = 365 * 24 * time.Hour

// A replica's clock was a year ahead when it claimed a run. What the others are refused from then
// on is told to OnError, and once the job is forgotten it runs. A scheduler whose clock is a year
// ahead of its node's claims nothing.
func TestAClockThatWasAYearAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := testcluster.Locktest(t, locktest.Config{})
		ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
		defer cancel()
		node := nodes.Node(2)
		won, err := nodes.Node(1).ClaimTick(ctx, "nightly", time.Now().Add(year).UnixMilli())
		require.NoError(t, err)
		require.True(t, won)

		told, ran := make(chan error, 100), make(chan struct{}, 100)
		start := func(job string, c clockwork.Clock) {
			s, err := NewScheduler(node, Options{Clock: c, OnError: func(_ string, err error) { told <- err }})
			require.NoError(t, err)
			_, err = s.NewJob(gocron.CronJob("* * * * * *", true), gocron.NewTask(func() { ran <- struct{}{} }), gocron.WithName(job))
			require.NoError(t, err)
			s.Start()
			t.Cleanup(func() { require.NoError(t, s.Shutdown()) })
		}
		start("nightly", nil)
		require.ErrorIs(t, receive(ctx, t, told), quorumlock.ErrTickAhead)
		require.Empty(t, ran)
		require.NoError(t, node.Admin().ForgetJob(ctx, "nightly"))
		receive(ctx, t, ran)

		start("ahead", yearAhead{clockwork.NewRealClock()})
		for {
			if err := receive(ctx, t, told); err != nil && !taken(err) {
				require.ErrorIs(t, err, quorumlock.ErrTickAhead)
				require.ErrorContains(t, err, `job "ahead"`)
				break
			}
		}
		jobs, err := node.Jobs(ctx, "ahead")
		require.NoError(t, err)
		require.Empty(t, jobs)
	})
}

// taken reports an error of the first job, from before it was forgotten.
func taken(err error) bool {
	var tick *quorumlock.TickError
	return !errors.As(err, &tick) || tick.Job == "nightly"
}

type yearAhead struct{ clockwork.Clock }

func (c yearAhead) Now() time.Time { return c.Clock.Now().Add(year) }

func receive[T any](ctx context.Context, t *testing.T, c <-chan T) (x T) {
	t.Helper()
	select {
	case x = <-c:
	case <-ctx.Done():
		t.Fatal(ctx.Err())
	}
	return x
}
