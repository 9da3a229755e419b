package server_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// Replicas disagree on what a client may do, and some of their answers are late, while links break and entries are lost,
// repeated and delayed. Each call has one outcome, and leaves nothing behind but what it returned.
func TestAuthorizeIsExactlyOnce(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		rng, mu := rand.New(rand.NewPCG(2, 2)), sync.Mutex{}
		l.Caller.Authorize = func(ctx context.Context, verb, name string) error {
			mu.Lock()
			chance, late := rng.IntN(4), time.Duration(rng.IntN(100))*time.Millisecond
			mu.Unlock()
			switch {
			case verb == link.VerbConnect:
			case chance == 0:
				return errors.New("not now")
			case chance == 1:
				simtest.Elapse(late)
			}
			return nil
		}
		l.Caller.Quotas = []quorumlock.Quota{{Prefix: "job", Holds: 1000, Waiters: 1000}}
		clients := []*quorumlock.Node{client(), client(), client()}
		s.Alter(func() {
			s.Faults = simlog.Faults{Drop: 0.05, Duplicate: 0.05, Late: 0.05, Snapshot: 0.2, Delay: 20 * time.Millisecond}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		var work sync.WaitGroup
		inside, granted, denied, won := map[string]int{}, 0, 0, map[int64]int{}
		for _, c := range clients {
			for i := range 8 {
				work.Go(func() {
					for k := range 20 {
						name := fmt.Sprintf("job %d", (i+k)%5)
						if tick := int64(k + 1); i == 0 {
							first, err := c.ClaimTick(ctx, "job", tick)
							if err != nil {
								require.ErrorIs(t, err, quorumlock.ErrDenied)
							}
							mu.Lock()
							if first {
								won[tick]++
							}
							require.LessOrEqual(t, won[tick], 1)
							mu.Unlock()
						}
						h, err := c.Acquire(ctx, name)
						mu.Lock()
						if err != nil {
							require.ErrorIs(t, err, quorumlock.ErrDenied)
							denied++
							mu.Unlock()
							continue
						}
						granted++
						inside[name]++
						require.Equal(t, 1, inside[name])
						mu.Unlock()
						simtest.Elapse(time.Duration(k) * time.Millisecond)
						mu.Lock()
						inside[name]--
						mu.Unlock()
						require.NoError(t, h.Release(ctx))
					}
				})
			}
		}
		var done atomic.Bool
		go func() { work.Wait(); done.Store(true) }()
		for !done.Load() {
			simtest.Elapse(300 * time.Millisecond)
			ids := []uint64{1, 2, 3, 4, 5}
			mu.Lock()
			rng.Shuffle(5, func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
			mu.Unlock()
			l.Cut(ids...)
		}
		require.Greater(t, granted, 100)
		require.Greater(t, denied, 50)
		s.Alter(func() { s.Faults = simlog.Faults{} })
		synctest.Wait()
		for info, err := range l.Nodes[1].List(ctx, "") {
			require.NoError(t, err)
			require.Empty(t, info)
		}
		nothingCounted(l, t)
	})
}
