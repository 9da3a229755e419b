package node_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestCloseInterruptsAShutdownThatEndedAFastWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const name = quorumlock.FastPrefix + "name"
		c := testcluster.New(t, testcluster.Discover(2)).Up()
		in, ctx, waited := c.Except(c.Voters()...)[0], testenv.Within(t, time.Minute), make(chan error, 1)
		in.Hold(name)
		go func() {
			_, err := in.Acquire(ctx, name)
			waited <- err
		}()
		synctest.Wait()
		defer c.Partition(in)()
		go func() { _ = in.Shutdown(ctx) }()
		require.ErrorIs(t, <-waited, quorumlock.ErrClosed)
		require.NoError(t, in.Close())
		require.NoError(t, ctx.Err(), "Close has waited for the deadline of Shutdown")
	})
}
