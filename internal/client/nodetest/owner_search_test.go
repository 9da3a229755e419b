package client_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// tierOwner is the replica that gets the fast tier in a new simulated cluster.
const tierOwner = 2

// usePairs takes and releases fast locks, one after the other.
func usePairs(t *testing.T, n *quorumlock.Node, prefix, pairs int, pause time.Duration) {
	for i := range pairs {
		h, err := n.Acquire(simtest.Soon(t), simtest.NameInSlot(i%shard.Slots, prefix))
		if !assert.NoError(t, err) || !assert.NoError(t, h.Release(simtest.Soon(t))) {
			return
		}
		simtest.Elapse(pause)
	}
}

// makeBusy has a client use the fast tier so much that a relay asks it to move, and waits for the move.
func makeBusy(t *testing.T, n *quorumlock.Node) {
	usePairs(t, n, 1, 40, time.Millisecond)
	simtest.Elapse(quorumlock.DefaultElectionTimeout)
}

func linksAt(l *simtest.Links, replica uint64) int { return l.Node(replica).Stats().Links }

func TestBusyClientMovesToTheOwner(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		client := simtest.WatchClient(t, l, nil, 5, 4, 3, 1, tierOwner)
		defer client.Close()
		holds := append(holdInEachSlot(t, client.Node), simtest.Acquired(t, client.Node, "strict"))
		require.Positive(t, simtest.LeastRemaining(holds, 2*quorumlock.DefaultSessionTTL))
		require.Equal(t, 1, linksAt(l, 5), "renewals alone are worth no move")

		makeBusy(t, client.Node)
		require.Equal(t, 1, linksAt(l, tierOwner))
		require.EqualValues(t, 5, client.Dials.Load(), "each address once, and none for a slot")
		require.EqualValues(t, 1, client.Open.Load())
		require.Positive(t, simtest.LeastRemaining(holds, quorumlock.DefaultSessionTTL))

		require.NoError(t, l.Node(tierOwner).Shutdown(simtest.Soon(t)))
		// A slot may have dialed a connection of its own. Its calls count toward a move only once it is back on the main link.
		require.Positive(t, simtest.LeastRemaining(holds, 12*quorumlock.DefaultElectionTimeout))
		require.EqualValues(t, 1, client.Open.Load())
		makeBusy(t, client.Node)
		require.Equal(t, 1, linksAt(l, simtest.SlotOwner(l.Node(5), 0)), "it follows the tier")
		require.EqualValues(t, 1, client.Open.Load())
		require.Positive(t, simtest.LeastRemaining(holds, quorumlock.DefaultSessionTTL))
	})
}

func TestClientBehindALoadBalancer(t *testing.T) {
	for name, c := range map[string]struct {
		backends []uint64
		wantAt   uint64
		maxDials int32
	}{
		"in turn":          {[]uint64{5, 5, 4, 3, tierOwner}, tierOwner, 5},
		"without the tier": {[]uint64{5, 4}, 5, 1 + 3*8}, // a search after 64, 256 and 1,024 batches
		"sticky":           {[]uint64{5}, 5, 1 + 3*8},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
				way := l.NewRoute()
				defer way.Cut()
				client := simtest.WatchClientVia(t, way, link.Route{Dial: way.NewDial(c.backends...)})
				defer client.Close()
				holds := append(holdInEachSlot(t, client.Node), simtest.Acquired(t, client.Node, "strict"))
				usePairs(t, client.Node, 1, 1000, time.Millisecond)
				require.Positive(t, simtest.LeastRemaining(holds, quorumlock.DefaultSessionTTL))
				require.Equal(t, 1, linksAt(l, c.wantAt))
				require.LessOrEqual(t, client.Dials.Load(), c.maxDials)
				require.EqualValues(t, 1, client.Open.Load())
			})
		})
	}
}

// The search must not cost a lock, whatever is at the other addresses.
func TestSearchForTheOwnerPassesFaultyReplicas(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		client := simtest.WatchClient(t, l, nil, 5, 4, 3, 1, tierOwner)
		defer client.Close()
		holds := append(holdInEachSlot(t, client.Node), simtest.Acquired(t, client.Node, "strict"))
		require.NoError(t, l.Node(4).Close())
		l.SetPaused(3, true)
		defer l.SetPaused(3, false)
		makeBusy(t, client.Node)
		require.Positive(t, simtest.LeastRemaining(holds, quorumlock.DefaultSessionTTL))
		require.Equal(t, 1, linksAt(l, tierOwner))
	})
}

// An owner with a slow disk keeps the tier, but sends its clients away. They must not go back and forth.
func TestNoClientMovesToASlowOwner(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		probe.Parts(l.Node(tierOwner)).Server.SetSlow(true)
		client := simtest.WatchClient(t, l, nil, 5, tierOwner)
		defer client.Close()
		makeBusy(t, client.Node)
		require.EqualValues(t, tierOwner, simtest.SlotOwner(l.Node(5), 0))
		require.Greater(t, client.Dials.Load(), int32(1), "it has looked")
		require.Zero(t, client.Stats().LinksBroken)
		require.Equal(t, 1, linksAt(l, 5))
	})
}

// A quota counts at each replica, so a tenant would lose most of its allowance if its clients gathered at one.
func TestClientWithAQuotaStays(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		l.Caller.Quotas = []quorumlock.Quota{{Holds: 100}}
		client := simtest.WatchClient(t, l, nil, 5, tierOwner)
		defer client.Close()
		makeBusy(t, client.Node)
		require.EqualValues(t, 1, client.Dials.Load())
	})
}

// newCrowd connects clients that each have the five addresses in an order of their own, and a strict lock.
func newCrowd(t *testing.T, l *simtest.Links, size int) (crowd []*simtest.WatchedClient, strict []*quorumlock.Hold) {
	random := testenv.Rand(t, 0)
	for i := range size {
		addresses := []uint64{1, 2, 3, 4, 5}
		rand.New(random).Shuffle(len(addresses), func(a, b int) { addresses[a], addresses[b] = addresses[b], addresses[a] })
		way := l.NewRoute()
		client := simtest.WatchClientVia(t, way, link.Route{
			Dial: way.NewDial(addresses...), NewDialSlot: func() link.Dial { return way.NewDial(addresses...) }, Addresses: func() int { return len(addresses) },
		})
		crowd = append(crowd, client)
		strict = append(strict, simtest.Acquired(t, client.Node, fmt.Sprint("strict/", i)))
	}
	return crowd, strict
}

func closeAll(crowd []*simtest.WatchedClient) {
	for _, client := range crowd {
		client.Close()
	}
}

func TestCrowdMovesAFewAtATime(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		crowd, holds := newCrowd(t, l, 60)
		defer closeAll(crowd)
		before := linksAt(l, tierOwner)
		var callers sync.WaitGroup
		for i, client := range crowd {
			holds = append(holds, simtest.Acquired(t, client.Node, fmt.Sprint("fast/kept/", i)))
			callers.Go(func() { usePairs(t, client.Node, i, 34, 0) })
		}
		callers.Wait()
		simtest.Elapse(10 * time.Millisecond)
		require.Less(t, linksAt(l, tierOwner), before+30)

		for i, client := range crowd {
			callers.Go(func() { usePairs(t, client.Node, i, 8, 100*time.Millisecond) })
		}
		callers.Wait()
		require.Equal(t, len(crowd), linksAt(l, tierOwner))
		require.Positive(t, simtest.LeastRemaining(holds, quorumlock.DefaultSessionTTL))
	})
}

// All clients lose their main link and all their slots at once. Their attempts must leave time for the strict renewals.
func TestDeathOfTheOwnerCostsNoStrictLock(t *testing.T) {
	for name, fail := range map[string]func(s *simtest.Sim, l *simtest.Links){
		"killed": func(_ *simtest.Sim, l *simtest.Links) { _ = l.Node(tierOwner).Close() },
		"frozen": func(s *simtest.Sim, l *simtest.Links) { illnesses["frozen"](s, l, tierOwner) },
	} {
		t.Run(name, func(t *testing.T) {
			simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
				crowd, strict := newCrowd(t, l, 4)
				defer closeAll(crowd)
				var fast []*quorumlock.Hold
				for i, client := range crowd {
					makeBusy(t, client.Node)
					for slot := range shard.Slots {
						fast = append(fast, simtest.Acquired(t, client.Node, simtest.NameInSlot(slot, 2+i)))
					}
					client.Dials.Store(0)
				}
				require.Equal(t, len(crowd), linksAt(l, tierOwner))

				fail(s, l)
				defer s.Heal()
				defer l.SetPaused(tierOwner, false)
				require.Positive(t, simtest.LeastRemaining(strict, 2*quorumlock.DefaultSessionTTL))
				for _, h := range fast {
					require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
				}
				for i, client := range crowd {
					require.LessOrEqual(t, client.Dials.Load(), int32(55), "about 90 if each slot retries by itself")
					require.EqualValues(t, 1, client.Open.Load())
					ctx, cancel := context.WithTimeout(t.Context(), quorumlock.DefaultElectionTimeout)
					_, err := client.Acquire(ctx, simtest.NameInSlot(0, 2+i))
					cancel()
					require.NoError(t, err)
				}
			})
		})
	}
}
