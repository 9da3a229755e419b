package replica

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLockProbeMeasuresWithoutBlocking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var probe lockWaitTimer
		released := make(chan struct{})
		wait := func() { <-released }
		require.Zero(t, probe.pending(wait))
		time.Sleep(time.Minute)
		require.Equal(t, time.Minute, probe.pending(wait))
		close(released)
		synctest.Wait()
		require.Zero(t, probe.pending(wait))
	})
}
