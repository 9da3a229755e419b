package quorumlock

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/simlog"
	"github.com/quorumlock/quorumlock/internal/testenv"
)

// Histories of clients and replicas side by side are those of a fenced mutex, whatever happens to the log, the replicas and
// the links. When all is healed, nothing is left.
func TestLinearizableClients(t *testing.T) {
	ops, kinds := 0, make(mix)
	simulations(t, testenv.Sized(36, 12), 3*time.Second, func(t *testing.T, seed uint64) {
		h := newHistory()
		clientsInTrouble(t, seed, nil, func(ctx context.Context, id uint64, node func() *Node) {
			c := &caller{h: h, t: t, rng: rand.New(rand.NewPCG(seed, id)), replica: id, node: node, scale: 10 * time.Millisecond}
			c.run(ctx, 40, []string{"a", "b", "c"})
		})
		if err := h.check(); err != nil {
			t.Error(err)
		}
		ops += len(h.ops)
		kinds.add(h)
	})
	t.Logf("%d operations: %v", ops, kinds)
}

// clientsInTrouble lets the replicas and three clients call while there is trouble. The clients are 6 to 8. If keep is set, they are
// resumed meanwhile, and it is called with what does that and returns what was taken over.
func clientsInTrouble(t *testing.T, seed uint64, keep func(rng *rand.Rand, id uint64, resume func() []*Hold), call func(ctx context.Context, id uint64, node func() *Node)) {
	s := newSim(seed, 5)
	l := newLinks(make(map[uint64]*Node))
	if seed%2 == 0 { // the application decides what clients may do, and is slow at times
		var decisions atomic.Uint64
		l.Caller.Authorize = func(_ context.Context, verb, name string) error {
			if rng := s.Dice(decisions.Add(1)); verb != link.VerbConnect && rng.IntN(4) == 0 {
				elapse(ms(rng.IntN(100)))
			}
			return nil
		}
	}
	options := make(map[uint64]Options)
	upgraded := keep == nil && seed%4 == 1 // one after the other, in all the trouble
	for _, id := range s.IDs() {
		o := s.options(id)
		fleeting(&o)
		if seed%3 == 0 {
			o.Groups = 3
		}
		if upgraded {
			o.level = bundleLevel - 1
		}
		options[id] = o
		l.nodes[id] = s.open(t, o)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var calls, nemesis sync.WaitGroup
	var clients []*lineage
	if keep != nil {
		awaitFeatureLevel(t, l.nodes, resumeLevel)
	}
	for id := uint64(6); id <= 8; id++ {
		o := Options{Owner: fmt.Sprintf("owner-%d", id), trust: options[1].trust, SessionTTL: options[1].SessionTTL}
		c := newLineage(l, o, byte(id))
		if c.uneven = rand.New(rand.NewPCG(seed, 10*id)); keep == nil {
			c.o.identity = nil
		}
		if _, _, err := c.next(soon(t)); err != nil {
			t.Fatal(err)
		}
		clients = append(clients, c)
		for range 2 {
			calls.Go(func() { call(ctx, id, c.last) })
		}
		if keep != nil {
			rng := rand.New(rand.NewPCG(seed, id))
			nemesis.Go(func() { c.resumeInTrouble(ctx, t, rng, func(resume func() []*Hold) { keep(rng, id, resume) }) })
		}
	}
	for _, id := range s.IDs() {
		calls.Go(func() { call(ctx, id, func() *Node { return l.node(id) }) })
	}
	var restarting sync.Mutex
	restart := func(id uint64) {
		restarting.Lock()
		defer restarting.Unlock()
		if err := l.node(id).Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		o := options[id]
		o.level = 0
		again := s.open(t, o)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.nodes[id] = again
	}
	rng := rand.New(rand.NewPCG(seed, 0))
	nemesis.Go(func() {
		for ctx.Err() == nil {
			elapse(time.Duration(rng.IntN(300)) * time.Millisecond)
			for _, c := range clients {
				c.trouble(rng)
			}
			s.Trouble(rng, restart)
		}
	})
	if upgraded {
		nemesis.Go(func() {
			rng := rand.New(rand.NewPCG(seed, 9))
			for _, i := range rng.Perm(len(options)) {
				elapse(ms(rng.IntN(200)))
				restart(uint64(i + 1))
			}
		})
	}
	calls.Wait()
	cancel()
	nemesis.Wait()
	for _, c := range clients {
		c.heal()
	}
	s.AlterAll(func(s *simlog.Sim) { s.Faults = simlog.Faults{} })
	s.Heal()
	s.Each((*simlog.Sim).MoveLeader)
	goesOn(t, l.nodes)
	for _, c := range clients {
		n := c.last()
		if keep != nil { // the last one may have been taken over by one that gave up
			n, _ = c.must(t)
		}
		goesOn(t, map[uint64]*Node{n.Status().ReplicaID: n})
		if err := n.Shutdown(soon(t)); err != nil {
			t.Errorf("shutdown: %v", err)
		}
		c.close(t)
	}
	settled(t, l.nodes)
	for id, n := range l.nodes {
		if err := n.Close(); err != nil {
			t.Errorf("close %d: %v", id, err)
		}
	}
	l.Served.Wait()
}

// trouble does one thing to the links of the present process.
func (x *lineage) trouble(rng *rand.Rand) {
	x.mu.Lock()
	way := x.way
	x.mu.Unlock()
	cut := func(to ...uint64) {
		way.Reach(to...)
		way.Cut()
	}
	switch rng.IntN(8) {
	case 0:
		cut(1, 2, 3, 4, 5)
	case 1:
		cut(uint64(1 + rng.IntN(5)))
	case 2:
		cut()
	case 3:
		way.Is(swallow)
	case 4:
		way.Is(slow(time.Duration(rng.IntN(400)) * time.Millisecond))
	default:
		x.heal()
	}
}

func (x *lineage) heal() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.way.Is(lab.Faults{})
	x.way.Reach(1, 2, 3, 4, 5)
}
