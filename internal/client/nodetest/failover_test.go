package client_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/backoff"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// illnesses are the ways in which a replica fails while its address still accepts connections, or refuses them.
var illnesses = map[string]func(s *simtest.Sim, l *simtest.Links, id uint64){
	"dead": func(s *simtest.Sim, l *simtest.Links, id uint64) {
		l.SetPaused(id, true) // its links do not even end
		s.Cut(id)
		l.Mu.Lock()
		defer l.Mu.Unlock()
		l.Nodes[id] = nil
	},
	"frozen": func(s *simtest.Sim, l *simtest.Links, id uint64) {
		l.SetPaused(id, true)
		s.Cut(id)
	},
	"cut off": func(s *simtest.Sim, _ *simtest.Links, id uint64) { s.Cut(id) },
}

// inIllSim runs a test with clients that have addresses of their own, and count their attempts.
func inIllSim(t *testing.T, groups int, test func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func(addresses ...uint64) (*quorumlock.Node, *atomic.Int32))) {
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) { o.Groups = groups }, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		simtest.AwaitReady(t, nodes)
		synctest.Wait()
		l := simtest.NewLinks(maps.Clone(nodes))
		var clients []*quorumlock.Node
		defer func() {
			for _, c := range clients {
				require.NoError(t, c.Close())
			}
			for id := range nodes {
				l.SetPaused(id, false)
			}
			l.Serving.Wait()
		}()
		test(t, s, l, func(addresses ...uint64) (*quorumlock.Node, *atomic.Int32) {
			way, slots, dials := l.NewRoute(addresses...), l.NewRoute(slices.Concat(addresses[1:], addresses[:1])...), new(atomic.Int32)
			c, err := simtest.ConnectClient(simtest.Soon(t), quorumlock.Options{}, link.Route{NewDialSlot: func() link.Dial { return slots.Dial },
				Dial: func(ctx context.Context) (link.Stream, error) {
					dials.Add(1)
					return way.Dial(ctx)
				}})
			require.NoError(t, err)
			clients = append(clients, c)
			return c, dials
		})
	})
}

// worstOrder has a client begin at one replica, and then meet as many ill ones as its rounds of addresses allow.
func worstOrder(first, a, b uint64) []uint64 {
	if first == b {
		a, b = b, a
	}
	well := slices.DeleteFunc([]uint64{1, 2, 3, 4, 5}, func(id uint64) bool { return id == a || id == b })
	return append([]uint64{first, b, a, b}, well...)
}

func TestClientsOutliveAnyTwoIllReplicas(t *testing.T) {
	kinds := slices.Sorted(maps.Keys(illnesses))
	last := uint64(testenv.Sized(t, 5, 2))
	for a := uint64(1); a <= last; a++ {
		for b := a + 1; b <= last; b++ {
			for i, first := range kinds {
				second, groups := kinds[(i+int(a+b))%len(kinds)], 1+2*int(b%2)
				t.Run(fmt.Sprintf("%d %s, %d %s, %d groups", a, first, b, second, groups), func(t *testing.T) {
					inIllSim(t, groups, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func(...uint64) (*quorumlock.Node, *atomic.Int32)) {
						var holds []*quorumlock.Hold
						for _, at := range []uint64{a, b, 1, 2, 3, 4, 5, a, b} { // their renewals are due at different times
							c, _ := client(worstOrder(at, a, b)...)
							h, err := c.Acquire(simtest.Soon(t), fmt.Sprint("job", len(holds)))
							require.NoError(t, err)
							holds = append(holds, h)
							simtest.Elapse(400 * time.Millisecond)
						}
						illnesses[first](s, l, a)
						illnesses[second](s, l, b)
						require.Greater(t, simtest.LeastRemaining(holds, quorumlock.DefaultSessionTTL), 800*time.Millisecond)
					})
				})
			}
		}
	}
}

// The second replica welcomes the client, and then nothing that it proposes arrives. It does not know that.
func TestClientLeavesALinkThatNeverRenews(t *testing.T) {
	inIllSim(t, 1, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func(...uint64) (*quorumlock.Node, *atomic.Int32)) {
		c, _ := client(4, 5, 4, 1)
		h, err := c.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		illnesses["frozen"](s, l, 4)
		s.Mute(5, true)
		require.Positive(t, simtest.LeastRemaining([]*quorumlock.Hold{h}, quorumlock.DefaultSessionTTL))
	})
}

func TestClientAllowsForSlowDials(t *testing.T) {
	for name, c := range map[string]struct {
		slowDials int
		addresses []uint64
		least     time.Duration
	}{
		"all replicas are far away": {100, []uint64{4, 1, 2, 3}, 800 * time.Millisecond},
		"only the first was slow":   {1, worstOrder(4, 4, 5), 0},
	} {
		t.Run(name, func(t *testing.T) {
			inIllSim(t, 1, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func(...uint64) (*quorumlock.Node, *atomic.Int32)) {
				way, dials := l.NewRoute(c.addresses...), 0
				client, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{}, func(ctx context.Context) (link.Stream, error) {
					if dials++; dials <= c.slowDials {
						select {
						case <-time.After(950 * time.Millisecond):
						case <-ctx.Done():
							return nil, ctx.Err()
						}
					}
					return way.Dial(ctx)
				})
				require.NoError(t, err)
				defer client.Close()
				h, err := client.Acquire(simtest.Soon(t), "job")
				require.NoError(t, err)
				illnesses["frozen"](s, l, 4)
				illnesses["frozen"](s, l, 5)
				require.Greater(t, simtest.LeastRemaining([]*quorumlock.Hold{h}, quorumlock.DefaultSessionTTL), c.least)
			})
		})
	}
}

// The replicas that are left send a client away. It must not be stuck at a frozen one when the quorum is back.
func TestHellosStayShortWithoutAQuorum(t *testing.T) {
	inIllSim(t, 1, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func(...uint64) (*quorumlock.Node, *atomic.Int32)) {
		way := l.NewRoute(1, 4, 5)
		var hold atomic.Pointer[quorumlock.Hold]
		var attempts, long atomic.Int32
		var nextDue atomic.Int64 // in Unix nanoseconds
		c, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{}, func(ctx context.Context) (link.Stream, error) {
			if due := nextDue.Swap(0); due != 0 && time.Now().UnixNano() > due {
				long.Add(1)
			}
			if h := hold.Load(); h != nil && h.Remaining() > quorumlock.DefaultElectionTimeout/2 {
				attempts.Add(1)
				// An attempt gets a fifth of the lease, and the backoff after it a quarter, with jitter.
				nextDue.Store(time.Now().Add(h.Remaining() * 3 / 5).UnixNano())
			}
			return way.Dial(ctx)
		})
		require.NoError(t, err)
		defer c.Close()
		h, err := c.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		hold.Store(h)
		illnesses["frozen"](s, l, 4)
		illnesses["frozen"](s, l, 5)
		s.Cut(3)
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		require.Greater(t, attempts.Load(), int32(client.MaxFaultyAttempts+1))
		require.Zero(t, long.Load(), "attempts that were followed by the next one too late")
	})
}

// A fast lock has little trust, and its link to the owner goes through a replica that the client has chosen.
func TestFastLockOutlivesIllReplicasInBetween(t *testing.T) {
	for name, ill := range illnesses {
		t.Run(name, func(t *testing.T) {
			inIllSim(t, 1, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func(...uint64) (*quorumlock.Node, *atomic.Int32)) {
				order := simtest.SlotOrder(l.Node(1))
				a, b := order[3], order[4]
				var holds []*quorumlock.Hold
				for range 8 {
					c, _ := client(worstOrder(a, a, b)...)
					h, err := c.Acquire(simtest.Soon(t), "fast/job", quorumlock.Shared())
					require.NoError(t, err)
					holds = append(holds, h)
					simtest.Elapse(170 * time.Millisecond)
				}
				ill(s, l, a)
				ill(s, l, b)
				require.Positive(t, simtest.LeastRemaining(holds, quorumlock.DefaultSessionTTL))
			})
		})
	}
}

func TestCutOffReplicaSendsClientsAway(t *testing.T) {
	inIllSim(t, 1, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func(...uint64) (*quorumlock.Node, *atomic.Int32)) {
		simtest.Elapse(quorumlock.DefaultElectionTimeout) // a replica that has just started takes silent voters for ones that still start
		c, _ := client(4, 5, 1)
		s.Cut(4, 5)
		simtest.Elapse(2 * quorumlock.DefaultElectionTimeout)
		require.EqualValues(t, 1, c.Status().Link)

		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err := simtest.OpenClient(ctx, quorumlock.Options{}, l.NewRoute(4).Dial)
		require.ErrorIs(t, err, quorumlock.ErrNoQuorum)
		require.ErrorContains(t, err, "1 of 5 voters reachable")

		s.Heal()
		_, dials := client(4)
		require.EqualValues(t, 1, dials.Load(), "it serves again at once")
	})
}

func TestClientsArePatientWithoutAQuorum(t *testing.T) {
	inIllSim(t, 1, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func(...uint64) (*quorumlock.Node, *atomic.Int32)) {
		c, dials := client(1, 2, 3, 4, 5)
		h, err := c.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		s.Cut(3, 4, 5)
		simtest.Elapse(4 * time.Second)
		s.Heal()
		require.Positive(t, simtest.LeastRemaining([]*quorumlock.Hold{h}, quorumlock.DefaultSessionTTL), "a short outage costs no lock")

		for id := uint64(3); id <= 5; id++ {
			illnesses["dead"](s, l, id)
		}
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		require.ErrorIs(t, h.Err(), quorumlock.ErrNoQuorum)
		dials.Store(0)
		for range 60 {
			simtest.Elapse(time.Second)
			require.Contains(t, c.Status().Health.Summary, "2 of 5 voters reachable")
		}
		require.Less(t, dials.Load(), int32(120), "attempts in a minute")
	})
}

// A client must not sleep through the return of the quorum, whether the replica refuses it meanwhile or cannot be dialed.
func TestClientPausesShrinkWithItsTrust(t *testing.T) {
	for name, reached := range map[string][]uint64{"refused": {1}, "unreachable": nil} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(testenv.Sized(t, 20, 2)) {
				simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
					o := quorumlock.Options{}
					probe.Seed(&o, seed)
					c, err := simtest.OpenClient(simtest.Soon(t), o, l.Dial)
					require.NoError(t, err)
					defer c.Close()
					h, err := c.Acquire(simtest.Soon(t), "job")
					require.NoError(t, err)
					s.Cut(3, 4, 5)
					l.Cut(reached...)
					simtest.Elapse(time.Second) // a renewal may be under way
					simtest.Elapse(h.Remaining() - 300*time.Millisecond)
					s.Heal()
					l.Way.SetReachable(1)
					simtest.Elapse(quorumlock.DefaultSessionTTL)
					require.NoError(t, h.Err(), "seed %d", seed)
				})
			}
		})
	}
}

// The first replica in the order of a slot does not answer. It is given up once another one owns the slot.
func TestFirstLinkToASlotFollowsItsOwner(t *testing.T) {
	simtest.Run(t, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		slot := shard.SlotOf("fast/job")
		order := simtest.SlotOrder(nodes[1])
		s.Alter(func() { s.Dark = order[0] })
		var err error
		granted := false
		go func() {
			_, err = nodes[order[2]].Acquire(simtest.Soon(t), "fast/job")
			granted = true
		}()
		synctest.Wait()
		require.False(t, granted)
		defer simtest.ForgeInSlot(t, nodes[order[3]], order[1], slot).Close() // which makes that replica the owner
		simtest.Elapse(protocol.HandshakeTimeout(0) / 4)
		synctest.Wait()
		require.True(t, granted)
		require.NoError(t, err)
	})
}

// The replica that sends a client away says who is missing. Failed attempts at those very replicas add nothing to that.
func TestClientKeepsWhoIsMissing(t *testing.T) {
	inIllSim(t, 1, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func(...uint64) (*quorumlock.Node, *atomic.Int32)) {
		c, _ := client(1, 3, 4, 5, 2)
		for id := uint64(3); id <= 5; id++ {
			illnesses["frozen"](s, l, id)
		}
		for range 200 {
			simtest.Elapse(50 * time.Millisecond)
			if health := c.Status().Health; health.Level != quorumlock.HealthOK {
				require.Contains(t, health.Summary, "of 5 voters reachable") // the notice may come before the silent ones count as lost
			}
		}
		require.Contains(t, c.Status().Health.Summary, "2 of 5 voters reachable")
	})
}

// A link that ends soon after it began is replaced almost at once, but a series of them causes no busy loop.
func TestShortLinksBackOffExponentially(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		client := simtest.WatchClient(t, l, nil, 2)
		defer client.Close()
		cutAndReconnect := func() time.Duration {
			start, dials := time.Now(), client.Dials.Load()
			client.Way.Cut()
			for synctest.Wait(); client.Dials.Load() == dials; {
				simtest.Elapse(time.Millisecond)
			}
			return time.Since(start)
		}
		for range 2 {
			require.Less(t, cutAndReconnect(), 2*backoff.DefaultMin)
			for range 5 {
				cutAndReconnect()
			}
			require.GreaterOrEqual(t, cutAndReconnect(), backoff.DefaultMax/2)
			simtest.Elapse(time.Second)
			require.Zero(t, cutAndReconnect(), "a link that has lasted ends the series")
		}
	})
}
