package remote

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// One client has many calls under way, and asks for lists all the time. Another one on the same replica keeps what it holds, and goes on.
func TestGreedyClient(t *testing.T) {
	c := newCluster(t)
	only := func() *quorumlock.Node {
		n, err := Connect(c.soon(), Options{Replicas: []string{"http://" + c.web[1]}, SessionTTL: testenv.Patience})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, n.Close()) })
		return n
	}
	greedy, modest := only(), only()
	hold, err := modest.Acquire(c.soon(), "own")
	require.NoError(t, err)
	nothing := func(context.Context, fencing.Token) error { return nil }
	pairs := func() time.Duration {
		begun := time.Now()
		for i := range 10 {
			require.NoError(t, modest.Do(c.soon(), fmt.Sprint("modest ", i), nothing))
		}
		return time.Since(begun)
	}
	alone := pairs()
	ctx, cancel := context.WithCancel(t.Context())
	var flood sync.WaitGroup
	for i := range 1000 {
		flood.Go(func() {
			for ctx.Err() == nil {
				_ = greedy.Do(ctx, fmt.Sprint("greedy ", i%300), nothing)
			}
		})
	}
	for range 100 {
		flood.Go(func() {
			for ctx.Err() == nil {
				for range greedy.List(ctx, "") {
					continue
				}
			}
		})
	}
	beside := pairs()
	cancel()
	flood.Wait()
	t.Logf("10 pairs took %v alone, and %v beside a flood", alone, beside)
	require.NoError(t, hold.Err())
}
