package robfigcron

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

const year = 365 * 24 * time.Hour

// A replica's clock was a year ahead when it claimed a run. What the others are refused from then
// on is told to OnError, and once the job is forgotten it runs. A job whose clock is a year ahead
// of its node's claims nothing.
func TestAClockThatWasAYearAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
		defer cancel()
		nodes := testcluster.Locktest(t, locktest.Config{})
		node := nodes.Node(2)
		won, err := nodes.Node(1).ClaimTick(ctx, "nightly", time.Now().Add(year).UnixMilli())
		require.NoError(t, err)
		require.True(t, won)

		told, ran := make(chan error, 100), make(chan struct{}, 100)
		c := cron.New()
		c.Start()
		defer func() { <-c.Stop().Done() }()
		add := func(job string, clock func() time.Time) {
			Add(c, node, job, cron.Every(time.Second), cron.FuncJob(func() { ran <- struct{}{} }),
				Options{Clock: clock, OnError: func(_ string, err error) { told <- err }})
		}
		add("nightly", nil)
		require.ErrorIs(t, receive(ctx, t, told), quorumlock.ErrTickAhead)
		require.Empty(t, ran)
		require.NoError(t, node.Admin().ForgetJob(ctx, "nightly"))
		receive(ctx, t, ran)

		add("ahead", func() time.Time { return time.Now().Add(year) })
		var tick *quorumlock.TickError
		for tick == nil || tick.Job == "nightly" { // which was told before it was forgotten
			err := receive(ctx, t, told)
			require.True(t, errors.As(err, &tick), "%v", err)
		}
		jobs, err := node.Jobs(ctx, "ahead")
		require.NoError(t, err)
		require.Empty(t, jobs)
	})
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
