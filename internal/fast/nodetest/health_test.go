package fast_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The loss of a slot's owner is one warning, which names the slot. The links to slots are no news for an operator.
func TestLogOfTheFastTier(t *testing.T) {
	logs := make(map[uint64]*testenv.Lines)
	inFastSim(t, simtest.Loud(logs), func(x *fastSim) {
		require.NoError(x.t, x.nodes[1].Close())
		<-x.hold.Done()
		_, err := x.nodes[4].Acquire(x.ctx, x.hold.Name())
		require.NoError(x.t, err)
		synctest.Wait()
		log := logs[4]
		require.Equal(x.t, 1, log.Count("WARN", "session lost", "tier=fast", fmt.Sprint("slot=", x.slot)), log)
		require.Zero(x.t, log.Count("client")+log.Count("link")+log.Count("jeopardy"), log)
	})
}

// Without a majority, calls for fast names say who is missing, and a stale read waits for no owner.
func TestFastNamesWithoutAMajority(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		x.Cut(1, 2, 3)
		simtest.Elapse(5 * time.Second)
		begun := time.Now()
		_, err := x.nodes[4].Describe(quorumlock.AllowStale(x.ctx), x.hold.Name())
		require.ErrorContains(x.t, err, "voters reachable")
		require.Zero(x.t, time.Since(begun))
		_, err = x.nodes[4].Acquire(x.ctx, x.hold.Name())
		require.ErrorContains(x.t, err, "voters reachable")
	})
}
