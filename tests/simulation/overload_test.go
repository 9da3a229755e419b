package simulation

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// The burst of the benchmark, with an eighth of its clients. The replicas can handle about a third of the frames that the load
// would take without batching.
const (
	burstClients   = 150
	burstPairs     = 800 // per second
	burstFastShare = 0.7
	burstLength    = 12 * time.Second
	burstFrameCost = 3500 * time.Microsecond

	recoveryLimit = 5 * time.Second
	normalLatency = 250 * time.Millisecond
)

// A crowd is five replicas with simulated processors, and their clients. Each client keeps a strict lock.
type crowd struct {
	t          *testing.T
	dice       dice
	sim        *simtest.Sim
	links      *simtest.Links
	processors map[uint64]*processor
	running    sync.WaitGroup // the frames and proposals that wait for a processor
	names      atomic.Int64

	mu      sync.Mutex
	clients []*quorumlock.Node
	kept    []*quorumlock.Hold
}

func newCrowd(t *testing.T, seed uint64) *crowd {
	c := &crowd{t: t, dice: newDice(seed, "crowd"), sim: simtest.NewLog(seed, 5), processors: make(map[uint64]*processor)}
	t.Cleanup(c.running.Wait)
	var opening *processor
	nodes := c.sim.OpenAllWrapped(t, func(h raft.Host) raft.Host {
		return queuedHost{h, opening, &sequence{running: &c.running}}
	}, func(o *quorumlock.Options) {
		opening = &processor{frameCost: burstFrameCost}
		c.processors[o.ReplicaID] = opening
		probe.InstallSchedulingDelay(o, opening.measuredDelay)
	})
	simtest.AwaitReady(t, nodes)
	c.links = simtest.NewLinks(nodes)
	t.Cleanup(func() {
		for _, client := range c.clients {
			assert.NoError(t, client.Close())
		}
	})
	return c
}

// connect adds a client, which tries the replicas in an order of its own.
func (c *crowd) connect(d dice) {
	route, order := c.links.NewRoute(), d.Perm(len(c.processors))
	newDial := func() link.Dial {
		var dials atomic.Int64
		return func(ctx context.Context) (link.Stream, error) {
			replica := uint64(1 + order[int(dials.Add(1))%len(order)])
			return c.processors[replica].dial(ctx, route.NewDial(replica), &c.running)
		}
	}
	var o quorumlock.Options
	probe.Seed(&o, d.Uint64())
	ctx := testenv.Within(c.t, time.Minute)
	client, err := simtest.ConnectClient(ctx, o, link.Route{Dial: newDial(), NewDialSlot: newDial, Addresses: func() int { return len(order) }})
	if !assert.NoError(c.t, err) {
		return
	}
	h, err := client.Acquire(ctx, c.newName(""))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clients = append(c.clients, client)
	if assert.NoError(c.t, err) {
		c.kept = append(c.kept, h)
	}
}

func (c *crowd) newName(prefix string) string { return fmt.Sprint(prefix, "order/", c.names.Add(1)) }

// offer starts pairs at random clients for a while, however many are waiting. It then cancels the acquires that wait for longer
// than grace, and returns the share of the acquires that had a normal latency.
func (c *crowd) offer(clients []*quorumlock.Node, perSecond float64, length, grace time.Duration) (normalShare float64) {
	ctx, cancel := context.WithTimeout(c.t.Context(), length+grace)
	defer cancel()
	var calls sync.WaitGroup
	var normal atomic.Int64
	started := 0
	for end := time.Now().Add(length); time.Now().Before(end); started++ {
		client, prefix := clients[c.dice.IntN(len(clients))], ""
		if c.dice.chance(burstFastShare) {
			prefix = quorumlock.FastPrefix
		}
		calls.Go(func() {
			began := time.Now()
			h, err := client.Acquire(ctx, c.newName(prefix))
			if err != nil {
				return
			}
			if time.Since(began) <= normalLatency {
				normal.Add(1)
			}
			_ = h.Release(ctx) // a fast lock may be lost, and the release goes on after ctx
		})
		time.Sleep(time.Duration(c.dice.ExpFloat64() / perSecond * float64(time.Second)))
	}
	calls.Wait()
	return float64(normal.Load()) / float64(started)
}

func (c *crowd) killLeader() {
	leader := c.links.Node(1).Status().Groups[0].Leader
	node := c.links.Node(leader)
	c.links.Mu.Lock()
	c.links.Nodes[leader] = nil
	c.links.Mu.Unlock()
	c.sim.Cut(leader)
	assert.NoError(c.t, node.Close())
}

func TestClusterRecoversFromABurst(t *testing.T) {
	t.Parallel()
	testenv.SkipSlow(t)
	for name, event := range map[string]struct {
		clients int
		during  func(c *crowd, d dice)
	}{
		"cold start": {burstClients, func(*crowd, dice) {}},
		"more clients connect": {burstClients / 4, func(c *crowd, d dice) {
			var connecting sync.WaitGroup
			for range burstClients {
				own := d.fork()
				connecting.Go(func() { c.connect(own) })
			}
			connecting.Wait()
		}},
		"the leader dies": {burstClients, func(c *crowd, _ dice) { c.killLeader() }},
	} {
		t.Run(name, func(t *testing.T) {
			seed := testenv.Seed(t)
			synctest.Test(t, func(t *testing.T) {
				c := newCrowd(t, seed)
				for range event.clients {
					c.connect(c.dice.fork())
				}
				clients, d := c.clients, c.dice.fork()

				var disturbing sync.WaitGroup
				disturbing.Go(func() {
					time.Sleep(time.Second + d.upTo(burstLength/4))
					event.during(c, d)
				})
				duringBurst := c.offer(clients, burstPairs, burstLength, 0)
				c.offer(clients, burstPairs/20, recoveryLimit, 0)
				afterwards := c.offer(clients, burstPairs/20, 3*time.Second, normalLatency)
				disturbing.Wait()

				require.Less(t, duringBurst, 0.5, "the burst must overload the replicas")
				lost := 0
				for _, h := range c.kept {
					if h.Err() != nil {
						lost++
					}
				}
				assert.Zero(t, lost, "sessions lost, of %d", len(c.kept))
				assert.GreaterOrEqual(t, afterwards, 0.9, "share of the acquires with a normal latency, %v after the burst", recoveryLimit)
			})
		})
	}
}
