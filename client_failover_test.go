package quorumlock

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

	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// illnesses are the ways in which a replica fails while its address still accepts connections, or refuses them.
var illnesses = map[string]func(s *sim, l *links, id uint64){
	"dead": func(s *sim, l *links, id uint64) {
		l.Hold(id, true) // its links do not even end
		s.Cut(id)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.nodes[id] = nil
	},
	"frozen": func(s *sim, l *links, id uint64) {
		l.Hold(id, true)
		s.Cut(id)
	},
	"cut off": func(s *sim, _ *links, id uint64) { s.Cut(id) },
}

// inIllSim runs a test with clients that have addresses of their own, and count their attempts.
func inIllSim(t *testing.T, groups int, test func(t *testing.T, s *sim, l *links, client func(addresses ...uint64) (*Node, *atomic.Int32))) {
	inSimWith(t, func(o *Options, _ func() time.Duration) { o.Groups = groups }, func(t *testing.T, s *sim, nodes map[uint64]*Node, _ func(time.Duration)) {
		awaitFeatureLevel(t, nodes, wire.Version)
		synctest.Wait()
		l := newLinks(maps.Clone(nodes))
		var clients []*Node
		defer func() {
			for _, c := range clients {
				require.NoError(t, c.Close())
			}
			for id := range nodes {
				l.Hold(id, false)
			}
			l.Served.Wait()
		}()
		test(t, s, l, func(addresses ...uint64) (*Node, *atomic.Int32) {
			way, slots, dials := l.NewWay(addresses...), l.NewWay(addresses...), new(atomic.Int32)
			c, err := connectSimClient(soon(t), Options{}, link.Route{DialSlot: slots.Dial,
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

// leastTrust lets time pass, and returns the least that was left of any of the holds meanwhile.
func leastTrust(holds []*Hold, d time.Duration) time.Duration {
	least := time.Hour
	for end := time.Now().Add(d); time.Now().Before(end); elapse(50 * time.Millisecond) {
		for _, h := range holds {
			least = min(least, h.Remaining())
		}
	}
	return least
}

func TestClientsOutliveAnyTwoIllReplicas(t *testing.T) {
	kinds := slices.Sorted(maps.Keys(illnesses))
	for a := uint64(1); a <= 5; a++ {
		for b := a + 1; b <= 5; b++ {
			for i, first := range kinds {
				second, groups := kinds[(i+int(a+b))%len(kinds)], 1+2*int(b%2)
				t.Run(fmt.Sprintf("%d %s, %d %s, %d groups", a, first, b, second, groups), func(t *testing.T) {
					inIllSim(t, groups, func(t *testing.T, s *sim, l *links, client func(...uint64) (*Node, *atomic.Int32)) {
						var holds []*Hold
						for _, at := range []uint64{a, b, 1, 2, 3, 4, 5, a, b} { // their renewals are due at different times
							c, _ := client(worstOrder(at, a, b)...)
							h, err := c.Acquire(soon(t), fmt.Sprint("job", len(holds)))
							require.NoError(t, err)
							holds = append(holds, h)
							elapse(400 * time.Millisecond)
						}
						illnesses[first](s, l, a)
						illnesses[second](s, l, b)
						require.Greater(t, leastTrust(holds, DefaultSessionTTL), 800*time.Millisecond)
					})
				})
			}
		}
	}
}

// The second replica welcomes the client, and then nothing that it proposes arrives. It does not know that.
func TestClientLeavesALinkThatNeverRenews(t *testing.T) {
	inIllSim(t, 1, func(t *testing.T, s *sim, l *links, client func(...uint64) (*Node, *atomic.Int32)) {
		c, _ := client(4, 5, 4, 1)
		h, err := c.Acquire(soon(t), "job")
		require.NoError(t, err)
		illnesses["frozen"](s, l, 4)
		s.Mute(5, true)
		require.Positive(t, leastTrust([]*Hold{h}, DefaultSessionTTL))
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
			inIllSim(t, 1, func(t *testing.T, s *sim, l *links, _ func(...uint64) (*Node, *atomic.Int32)) {
				way, dials := l.NewWay(c.addresses...), 0
				client, err := openSimClient(soon(t), Options{}, func(ctx context.Context) (link.Stream, error) {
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
				h, err := client.Acquire(soon(t), "job")
				require.NoError(t, err)
				illnesses["frozen"](s, l, 4)
				illnesses["frozen"](s, l, 5)
				require.Greater(t, leastTrust([]*Hold{h}, DefaultSessionTTL), c.least)
			})
		})
	}
}

// The replicas that are left send a client away. It must not be stuck at a frozen one when the quorum is back.
func TestHellosStayShortWithoutAQuorum(t *testing.T) {
	inIllSim(t, 1, func(t *testing.T, s *sim, l *links, _ func(...uint64) (*Node, *atomic.Int32)) {
		way := l.NewWay(1, 4, 5)
		var hold atomic.Pointer[Hold]
		var attempts, long atomic.Int32
		c, err := openSimClient(soon(t), Options{}, func(ctx context.Context) (link.Stream, error) {
			if h := hold.Load(); h != nil && h.Remaining() > DefaultElectionTimeout/2 {
				attempts.Add(1)
				if deadline, _ := ctx.Deadline(); time.Until(deadline) > h.Remaining()/3 {
					long.Add(1)
				}
			}
			return way.Dial(ctx)
		})
		require.NoError(t, err)
		defer c.Close()
		h, err := c.Acquire(soon(t), "job")
		require.NoError(t, err)
		hold.Store(h)
		illnesses["frozen"](s, l, 4)
		illnesses["frozen"](s, l, 5)
		s.Cut(3)
		elapse(DefaultSessionTTL)
		require.Greater(t, attempts.Load(), int32(XIllAttempts+1))
		require.Zero(t, long.Load(), "attempts that could take a third of the trust that was left")
	})
}

// A fast lock has little trust, and its link to the owner goes through a replica that the client has chosen.
func TestFastLockOutlivesIllReplicasInBetween(t *testing.T) {
	for name, ill := range illnesses {
		t.Run(name, func(t *testing.T) {
			inIllSim(t, 1, func(t *testing.T, s *sim, l *links, client func(...uint64) (*Node, *atomic.Int32)) {
				order := slotOrder(l.node(1), lab.SlotOf("fast/job"))
				a, b := order[3], order[4]
				var holds []*Hold
				for range 8 {
					c, _ := client(worstOrder(a, a, b)...)
					h, err := c.Acquire(soon(t), "fast/job", Shared())
					require.NoError(t, err)
					holds = append(holds, h)
					elapse(170 * time.Millisecond)
				}
				ill(s, l, a)
				ill(s, l, b)
				require.Positive(t, leastTrust(holds, DefaultSessionTTL))
			})
		})
	}
}

func TestCutOffReplicaSendsClientsAway(t *testing.T) {
	inIllSim(t, 1, func(t *testing.T, s *sim, l *links, client func(...uint64) (*Node, *atomic.Int32)) {
		c, _ := client(4, 5, 1)
		s.Cut(4, 5)
		elapse(2 * DefaultElectionTimeout)
		require.EqualValues(t, 1, c.Status().Link)

		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err := openSimClient(ctx, Options{}, l.NewWay(4).Dial)
		require.ErrorIs(t, err, ErrNoQuorum)
		require.ErrorContains(t, err, "1 of 5 voters reachable")

		s.Heal()
		_, dials := client(4)
		require.EqualValues(t, 1, dials.Load(), "it serves again at once")
	})
}

func TestClientsArePatientWithoutAQuorum(t *testing.T) {
	inIllSim(t, 1, func(t *testing.T, s *sim, l *links, client func(...uint64) (*Node, *atomic.Int32)) {
		c, dials := client(1, 2, 3, 4, 5)
		h, err := c.Acquire(soon(t), "job")
		require.NoError(t, err)
		s.Cut(3, 4, 5)
		elapse(4 * time.Second)
		s.Heal()
		require.Positive(t, leastTrust([]*Hold{h}, DefaultSessionTTL), "a short outage costs no lock")

		for id := uint64(3); id <= 5; id++ {
			illnesses["dead"](s, l, id)
		}
		elapse(DefaultSessionTTL)
		require.ErrorIs(t, h.Err(), ErrNoQuorum)
		dials.Store(0)
		for range 60 {
			elapse(time.Second)
			require.Contains(t, c.Status().Health.Summary, "2 of 5 voters reachable")
		}
		require.Less(t, dials.Load(), int32(120), "attempts in a minute")
	})
}

// A client must not sleep through the return of the quorum, whether the replica refuses it meanwhile or cannot be dialed.
func TestClientPausesShrinkWithItsTrust(t *testing.T) {
	for name, reached := range map[string][]uint64{"refused": {1}, "unreachable": nil} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(20) {
				inSimWithClients(t, func(t *testing.T, s *sim, l *links, _ func() *Node) {
					o := Options{}
					lab.Seed(&o, seed)
					c, err := openSimClient(soon(t), o, l.dial)
					require.NoError(t, err)
					defer c.Close()
					h, err := c.Acquire(soon(t), "job")
					require.NoError(t, err)
					s.Cut(3, 4, 5)
					l.cut(reached...)
					elapse(time.Second) // a renewal may be under way
					elapse(h.Remaining() - 300*time.Millisecond)
					s.Heal()
					l.way.Reach(1)
					elapse(DefaultSessionTTL)
					require.NoError(t, h.Err(), "seed %d", seed)
				})
			}
		})
	}
}

// The first replica in the order of a slot does not answer. It is given up once another one owns the slot.
func TestFirstLinkToASlotFollowsItsOwner(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim, nodes map[uint64]*Node) {
		awaitFeatureLevel(t, nodes, XFastLevel)
		slot := lab.SlotOf("fast/job")
		order := slotOrder(nodes[1], slot)
		s.Alter(func() { s.Dark = order[0] })
		var err error
		granted := false
		go func() {
			_, err = nodes[order[2]].Acquire(soon(t), "fast/job")
			granted = true
		}()
		synctest.Wait()
		require.False(t, granted)
		defer forgeInSlot(t, nodes[order[3]], order[1], slot).Close() // which makes that replica the owner
		elapse(XGreetTime / 4)
		synctest.Wait()
		require.True(t, granted)
		require.NoError(t, err)
	})
}

// The replica that sends a client away says who is missing. Failed attempts at those very replicas add nothing to that.
func TestClientKeepsWhoIsMissing(t *testing.T) {
	inIllSim(t, 1, func(t *testing.T, s *sim, l *links, client func(...uint64) (*Node, *atomic.Int32)) {
		c, _ := client(1, 3, 4, 5, 2)
		for id := uint64(3); id <= 5; id++ {
			illnesses["frozen"](s, l, id)
		}
		for range 200 {
			elapse(50 * time.Millisecond)
			if health := c.Status().Health; health.Level != HealthOK {
				require.Contains(t, health.Summary, "of 5 voters reachable") // the notice may come before the silent ones count as lost
			}
		}
		require.Contains(t, c.Status().Health.Summary, "2 of 5 voters reachable")
	})
}
