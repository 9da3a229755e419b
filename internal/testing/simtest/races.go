package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock"
)

// RaceCalls makes calls on all nodes at once, on few names, each call cancelled at some
// moment within a span: before it, during it, or after its grant.
func RaceCalls(t *testing.T, nodes map[uint64]*quorumlock.Node, calls int, within time.Duration) {
	const racers = 12
	var o outcomes
	var wg sync.WaitGroup
	for id, n := range nodes {
		for k := range uint64(racers) {
			rng := rand.New(rand.NewPCG(id, k))
			wg.Go(func() {
				for range calls / racers / len(nodes) {
					raceOnce(t, n, rng, within, &o)
				}
			})
		}
	}
	wg.Wait()
	t.Logf("%d granted, %d cancelled, %d refused", o.granted.Load(), o.cancelled.Load(), o.refused.Load())
}

// outcomes are how many calls ended how.
type outcomes struct{ granted, cancelled, refused atomic.Int64 }

func raceOnce(t *testing.T, n *quorumlock.Node, rng *rand.Rand, within time.Duration, o *outcomes) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var racing sync.WaitGroup
	defer racing.Wait()
	if spin := rng.IntN(60); rng.IntN(4) == 0 {
		racing.Go(func() {
			for range spin {
				runtime.Gosched()
			}
			cancel()
		})
	} else {
		timer := time.AfterFunc(time.Duration(rng.Int64N(int64(within))), cancel)
		defer timer.Stop()
	}
	acquire := n.Acquire
	if rng.IntN(4) == 0 {
		acquire = n.TryAcquire
	}
	h, err := acquire(ctx, fmt.Sprint("name ", rng.IntN(8)))
	switch {
	case err == nil:
		o.granted.Add(1)
		releases := 1 + rng.IntN(2)
		for range releases {
			racing.Go(func() {
				if err := h.Release(ctx); err != nil && (ctx.Err() == nil || !errors.Is(err, ctx.Err())) {
					t.Errorf("release: %v", err)
				}
			})
		}
	case errors.Is(err, context.Canceled):
		o.cancelled.Add(1)
	case errors.Is(err, quorumlock.ErrHeld):
		o.refused.Add(1)
	default:
		t.Errorf("acquire: %v", err)
	}
}
