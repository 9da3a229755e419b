package quorumlock

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/testenv"
)

// Histories of names of both tiers are those of a fenced mutex, whatever happens to the owners of slots: they are cut off, pause, lag
// behind, die, or leave and hand their slots over, and each machine has a clock with a rate of its own, and sleeps at times.
func TestLinearizableFast(t *testing.T) {
	ops, kinds := 0, make(mix)
	simulations(t, testenv.Sized(24, 6), 4*time.Second, func(t *testing.T, seed uint64) {
		h := newHistory()
		fastInTrouble(t, seed, h)
		ops += len(h.ops)
		kinds.add(h)
	})
	t.Logf("%d operations: %v", ops, kinds)
}

func fastInTrouble(t *testing.T, seed uint64, h *history) {
	rng := rand.New(rand.NewPCG(seed, 1))
	clocks := make(map[uint64]*simClock)
	elections := []time.Duration{300 * time.Millisecond, time.Second}
	election := elections[rng.IntN(2)]
	inTroubleWith(t, seed, troubles{
		set: func(o *Options) {
			c := newSimClock(875 + rng.IntN(126)) // the slowest is by one eighth slower than the fastest
			clocks[o.ReplicaID], o.clock, o.trust = c, c, c.trust
			o.ElectionTimeout, o.SessionTTL = election, 10*time.Second
			if seed%4 == 0 { // as while all are changed in turn
				o.ElectionTimeout = elections[rng.IntN(2)]
			}
		},
		end: func(n *Node) error {
			if rng.IntN(2) == 0 {
				return n.Close()
			}
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rng.IntN(1000))*time.Millisecond)
			defer cancel()
			if err := n.Shutdown(ctx); err != nil && !errors.Is(err, ctx.Err()) {
				return err
			}
			return nil
		},
		more: func(s *sim, rng *rand.Rand, restart func(uint64)) {
			id := 1 + rng.Uint64N(5)
			switch rng.IntN(16) {
			case 0:
				c := clocks[id]
				c.set(func() { c.slept += time.Duration(rng.IntN(1000)) * time.Millisecond })
			case 1, 2: // who holds something does not hear what becomes of the owner
				s.Heal()
				s.Cut(id)
				restart(1 + id%5)
				elapse(3 * time.Second)
			}
		},
		rest: 4 * fastIdle * time.Second,
		from: fastLevel,
	}, h.check, func(ctx context.Context, id, k uint64, node func() *Node) {
		var moves sync.WaitGroup
		defer moves.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		if k == 0 {
			moves.Go(func() {
				for to := id; ctx.Err() == nil; to = to%5 + 1 {
					elapse(200 * time.Millisecond)
					short, stop := context.WithTimeout(ctx, 150*time.Millisecond)
					moveSlots(short, node(), to)
					stop()
				}
			})
		}
		c := &caller{h: h, t: t, rng: rand.New(rand.NewPCG(seed, 10*id+k)), replica: id, node: node, scale: 30 * time.Millisecond, clings: 3}
		c.run(ctx, 20, []string{"fast/a", "fast/b", "d"})
	})
}
