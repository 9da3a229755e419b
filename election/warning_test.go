package election_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// While all candidates wait to retry, the election has no lock. Only the warning shows that it exists.
func TestFailingFunctionsAreWarnedOf(t *testing.T) {
	playing(t, func(t *testing.T, x *simtest.Sim, _ *stage) {
		node := x.Node(1)
		ctx, cancel := context.WithCancel(t.Context())
		var repaired atomic.Bool
		var elections sync.WaitGroup
		for i := range 10 {
			elections.Go(func() {
				_ = election.Run(ctx, node, fmt.Sprint("shard/", i), func(ctx context.Context, _ *election.Term) error {
					if !repaired.Load() {
						return errors.New("the database is down")
					}
					<-ctx.Done()
					return nil
				}, election.Retry(time.Minute))
			})
		}
		defer elections.Wait()
		defer cancel()

		simtest.Elapse(5 * time.Minute)
		for synctest.Wait(); node.Status().Holds+node.Status().Waits > 0; {
			simtest.Elapse(time.Second)
		}
		warnings := node.Status().Warnings
		require.Len(t, warnings, 1)
		require.Contains(t, warnings[0], "10 elections are failing")
		require.Contains(t, warnings[0], "its function has failed: the database is down")

		repaired.Store(true)
		simtest.Elapse(2 * time.Minute)
		require.Empty(t, node.Status().Warnings)
	})
}
