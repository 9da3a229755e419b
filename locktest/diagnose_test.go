package locktest

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

func TestLongOutageIsReportedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, err := Open(t.Context(), Config{Instances: 2})
		require.NoError(t, err)
		defer c.Close()
		require.Empty(t, c.outage())
		_, err = c.KillLeader(t.Context())
		require.NoError(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), longOutage+3*outageCheckInterval)
		defer cancel()
		var out strings.Builder
		c.reportOutages(&out, "TestX", ctx.Done())
		require.Equal(t, 1, strings.Count(out.String(), "TestX"), out.String())
		require.Contains(t, out.String(), "is not ready")
		require.Contains(t, out.String(), "call Remove or Restart")

		require.NoError(t, c.Crash(1, 2))
		c.reportOutages(&out, "TestX", nil /* stop */)
		require.Contains(t, out.String(), "no node is running")
	})
}

func TestCallAcrossABubbleIsReportedOnce(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	c := New(t, Config{Replicas: 1})
	c.stderr = &out
	c.Node(1)
	require.Empty(t, out.String())
	synctest.Test(t, func(*testing.T) {
		c.Node(1)
		c.Node(1)
	})
	require.Equal(t, 1, strings.Count(out.String(), "call New inside synctest.Test"))
}

func TestNodesThatAreGone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, ctx := New(t, Config{Instances: 2}), t.Context()
		require.PanicsWithValue(t, "locktest: no replica 9 among [1 2]", func() { _ = c.Crash(1, 9) })
		require.PanicsWithValue(t, "locktest: no replica 0 among [1 2]", func() { _ = c.Restart(0) })

		require.NoError(t, c.Node(2).Shutdown(ctx))
		followers, err := c.Followers(ctx)
		require.NoError(t, err)
		require.Empty(t, followers)

		require.NoError(t, c.Remove(ctx, 2))
		require.ErrorIs(t, c.Crash(2), errRemoved)
		for _, fault := range []func(){
			func() { c.Partition([]uint64{2}) }, func() { c.Isolate(2) }, func() { c.CutOneWay(1, 2) }, func() { c.Pause(2) },
			func() { c.SlowDisk(2, 1) }, func() { c.FailDisk(2) }, func() { c.MoveClock(2, 1) }, func() { c.ClockRate(2, 0) },
		} {
			require.PanicsWithValue(t, "locktest: instance 2 was removed: a fault needs one of [1]", fault)
		}

		require.NoError(t, c.Crash(1))
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = c.Leader(short)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "instances [1] are down")

		require.NoError(t, c.Close())
		_, err = c.Leader(ctx)
		require.ErrorIs(t, err, quorumlock.ErrClosed)
	})
}
