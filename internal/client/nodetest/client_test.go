package client_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simlog"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/sessions"
)

// swallow has what is sent get lost, and nobody is told.
var swallow = lab.Faults{Drop: [2]bool{true, true}}

func TestClientLocksLikeAReplica(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, a, b := simtest.Soon(t), client(), client()
		require.NoError(t, a.Ready(ctx))
		require.NotEqual(t, a.Status().ReplicaID, b.Status().ReplicaID)
		h, err := a.Acquire(ctx, "job")
		require.NoError(t, err)
		require.NoError(t, h.Validate(ctx))
		require.Greater(t, h.Remaining(), time.Second)

		held := new(quorumlock.HeldError)
		_, err = b.TryAcquire(ctx, "job")
		require.ErrorAs(t, err, &held)
		require.Equal(t, "client-1", held.Holders[0].Owner)
		require.Equal(t, h.Token(), held.Holders[0].Token)
		_, err = b.Acquire(ctx, "job", quorumlock.Shared(), quorumlock.MaxQueue(0))
		require.ErrorIs(t, err, quorumlock.ErrQueueFull)
		_, err = b.Acquire(ctx, "job", quorumlock.Limit(3))
		var mode *quorumlock.ModeError
		require.ErrorAs(t, err, &mode)
		require.Equal(t, quorumlock.ModeError{Name: "job", Mode: quorumlock.ModeExclusive, AskedMode: quorumlock.ModeCounted, AskedLimit: 3}, *mode)

		// Who gives up is told who has it, and leaves nothing behind.
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = b.Acquire(short, "job")
		require.ErrorAs(t, err, &held)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, "client-1", held.Holders[0].Owner)
		require.Zero(t, held.Ahead)

		info, err := b.Describe(ctx, "job")
		require.NoError(t, err)
		require.Empty(t, info.Waiters)
		same, err := l.Nodes[3].Describe(ctx, "job")
		require.NoError(t, err)
		require.Equal(t, same.Holders[0].Session, info.Holders[0].Session)
		require.True(t, same.Holders[0].AcquiredAt.Equal(info.Holders[0].AcquiredAt))

		// Waiters of both kinds are served in their order.
		granted := make(chan string, 2)
		for name, n := range map[string]*quorumlock.Node{"client": b, "replica": l.Nodes[2]} {
			go func() {
				h, err := n.Acquire(ctx, "job")
				granted <- name
				require.NoError(t, err)
				require.NoError(t, h.Release(ctx))
			}()
			synctest.Wait()
			if name == "client" {
				info, err := a.Describe(ctx, "job")
				require.NoError(t, err)
				require.NotEmpty(t, info.Waiters)
			}
		}
		require.Empty(t, granted)
		require.NoError(t, h.Release(ctx))
		<-granted
		<-granted
		synctest.Wait() // for the releases

		p, err := a.Acquire(ctx, "pool", quorumlock.Limit(3), quorumlock.Permits(2), quorumlock.Value("v"))
		require.NoError(t, err)
		require.Equal(t, []int{0, 1}, p.Slots())
		all, err := b.AcquireAll(ctx, []string{"y", "x"}, quorumlock.MaxHold(time.Minute))
		require.NoError(t, err)
		require.Greater(t, all.TokenFor("y"), fencing.Token(0))
		require.ErrorIs(t, p.Downgrade(ctx), quorumlock.ErrMode)
		var names []string
		for info, err := range a.List(ctx, "") {
			require.NoError(t, err)
			names = append(names, info.Name)
		}
		require.Equal(t, []string{"pool", "x", "y"}, names)
		won, err := a.ClaimTick(ctx, "nightly", 7)
		require.NoError(t, err)
		require.True(t, won)
		won, err = b.ClaimTick(ctx, "nightly", 7)
		require.NoError(t, err)
		require.False(t, won)

		require.NoError(t, all.Err())
		require.Empty(t, l.Ends)
	})
}

// Each link is cut again and again while batches are under way, also while the log loses, repeats and delays
// entries. Every call takes effect once: nobody is beside anybody else, and nothing is left.
func TestClientsMoveWithBatchesUnderWay(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		s.Alter(func() {
			s.Faults = simlog.Faults{Drop: 0.05, Duplicate: 0.05, Late: 0.05, Snapshot: 0.2, Delay: 20 * time.Millisecond}
		})
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		var work sync.WaitGroup
		var mu sync.Mutex
		inside := map[string]int{}
		last := map[string]fencing.Token{}
		steady, err := client().Acquire(ctx, "steady")
		require.NoError(t, err)
		for range 4 {
			c := client()
			for i := range 8 {
				work.Go(func() {
					for k := range testenv.Sized(t, 20, 5) {
						name := fmt.Sprintf("job %d", (i+k)%5)
						h, err := c.Acquire(ctx, name)
						require.NoError(t, err)
						mu.Lock()
						inside[name]++
						require.Equal(t, 1, inside[name])
						require.Greater(t, h.Token(), last[name])
						last[name] = h.Token()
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
		rng, cuts := rand.New(rand.NewPCG(1, 1)), 0
		for !done.Load() {
			simtest.Elapse(time.Duration(rng.IntN(300)) * time.Millisecond)
			ids := []uint64{1, 2, 3, 4, 5}
			rng.Shuffle(5, func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
			l.Cut(ids...)
			for i, id := range ids {
				s.Pause(id, i < 2) // the next replica may be behind the one before
			}
			if cuts++; cuts%10 == 0 {
				s.Alter(func() { s.Lead(ids[0]) })
			}
		}
		require.Greater(t, cuts, 10)
		s.Alter(func() { s.Faults = simlog.Faults{} })
		for _, id := range s.IDs() {
			s.Pause(id, false)
		}
		require.NoError(t, steady.Err())
		require.NoError(t, steady.Release(ctx))
		for info, err := range l.Nodes[1].List(ctx, "") {
			require.NoError(t, err)
			require.Empty(t, info)
		}
	})
}

// The replica behind the link dies, and it led. The client keeps its holds and its place in the queue.
func TestClientOutlivesItsReplica(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx := simtest.Soon(t)
		l.Cut(1)
		a, b := client(), client()
		s.Alter(func() { s.Lead(1) })
		h, err := a.Acquire(ctx, "job")
		require.NoError(t, err)
		own, err := l.Nodes[1].Acquire(ctx, "its own")
		require.NoError(t, err)
		first := make(chan *quorumlock.Hold)
		go func() {
			h, err := b.Acquire(ctx, "job")
			require.NoError(t, err)
			first <- h
		}()
		synctest.Wait()
		third := make(chan struct{})
		go func() {
			defer close(third)
			h, err := l.Nodes[4].Acquire(ctx, "job")
			require.NoError(t, err)
			require.NoError(t, h.Release(ctx))
		}()
		synctest.Wait()

		l.Way.SetReachable(2, 3)
		require.NoError(t, l.Nodes[1].Close())
		s.Alter(func() { s.Lead(3) })
		require.ErrorIs(t, own.Err(), quorumlock.ErrLost)
		simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
		require.NoError(t, h.Err())
		require.NoError(t, h.Validate(ctx))
		info, err := a.Describe(ctx, "job")
		require.NoError(t, err)
		require.Len(t, info.Waiters, 2)
		require.Equal(t, "client-2", info.Waiters[0].Owner)
		require.NoError(t, h.Release(ctx))
		next := <-first
		require.Greater(t, next.Token(), h.Token())
		require.NoError(t, next.Release(ctx))
		<-third
	})
}

// A client dies: its locks are free within its TTL, and then nothing of it is left in the state.
func TestDeadClientLeavesNothing(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, a := simtest.Soon(t), client()
		idle := client()
		_, err := a.Acquire(ctx, "job")
		require.NoError(t, err)
		simtest.Elapse(3 * quorumlock.DefaultSessionTTL)
		begun := time.Now()
		require.NoError(t, a.Close())
		h, err := l.Nodes[1].Acquire(ctx, "job")
		require.NoError(t, err)
		require.Less(t, time.Since(begun), quorumlock.DefaultSessionTTL)
		require.NoError(t, h.Release(ctx))
		known := func() (clients []uint64) {
			synctest.Wait() // until every replica has applied what there is
			probe.View(l.Nodes[2], 0, func(state lockfsm.View) {
				for p := range state.Registry().Processes() {
					if sessions.IsClient(p.Replica) {
						clients = append(clients, p.Replica)
					}
				}
			})
			return clients
		}
		require.Equal(t, []uint64{idle.Status().ReplicaID}, known(), "one that lives stays, with or without a session")
		require.NoError(t, idle.Shutdown(ctx))
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		require.Empty(t, known())
	})
}

// A client is cut off, or its link swallows everything. It stops relying on its lock by its own clock before
// anybody else is granted it.
func TestClientStopsBeforeTheNextIsGranted(t *testing.T) {
	for _, silent := range []bool{false, true} {
		simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
			ctx, a := simtest.Soon(t), client()
			h, err := a.Acquire(ctx, "job")
			require.NoError(t, err)
			l.Way.SetFaults(simtest.Slow(1500 * time.Millisecond)) // trust counts from before a renewal was sent, and not from its answer
			lostAt := make(chan time.Time, 1)
			go func() {
				<-h.Done()
				lostAt <- time.Now()
			}()
			simtest.Elapse(quorumlock.DefaultSessionTTL)
			begun := time.Now()
			if silent {
				l.Way.SetFaults(swallow)
			} else {
				l.Cut()
			}
			next, err := l.Nodes[2].Acquire(ctx, "job")
			require.NoError(t, err)
			granted := time.Now()
			require.ErrorIs(t, h.Err(), quorumlock.ErrLost)
			lost := <-lostAt
			require.Less(t, lost, granted)
			require.LessOrEqual(t, lost.Sub(begun), sessions.Trust(quorumlock.DefaultSessionTTL))
			require.NoError(t, next.Release(ctx))

			// Once a replica can be reached again, the client begins anew by itself.
			before := a.Status().ReplicaID
			simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
			waiting := make(chan error)
			go func() { waiting <- a.Do(ctx, "job", func(context.Context, fencing.Token) error { return nil }) }()
			simtest.Elapse(time.Second)
			l.Way.SetReachable(3, 4)
			l.Way.SetFaults(lab.Faults{})
			require.NoError(t, <-waiting)
			require.NotEqual(t, before, a.Status().ReplicaID)
		})
	}
}

// What no client says ends its link, and nothing else.
func TestLyingClientIsCutOff(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, honest := simtest.Soon(t), client()
		h, err := honest.Acquire(ctx, "job")
		require.NoError(t, err)
		victim := probe.Self(honest)
		entry := func(e wire.Entry) []byte {
			return protocol.GroupFrame(protocol.FrameEntry, 0, wire.AppendEntry(nil, &e))
		}
		self := func(liar sessions.ID, c ...wire.Command) wire.Entry {
			return wire.Entry{Replica: liar.Replica, Epoch: liar.Epoch, Batch: 1, Commands: c}
		}
		lies := 0
		for what, lie := range map[string]func(liar sessions.ID) []byte{
			"nothing":         func(sessions.ID) []byte { return nil },
			"garbage":         func(sessions.ID) []byte { return []byte("\xff\x00garbage") },
			"a broken entry":  func(sessions.ID) []byte { return protocol.GroupFrame(protocol.FrameEntry, 0, []byte{1, 0xff}) },
			"no such group":   func(sessions.ID) []byte { return protocol.GroupFrame(protocol.FrameEntry, 9, []byte{1}) },
			"broken question": func(sessions.ID) []byte { return []byte{protocol.FrameQuery, '{'} },
			"another client":  func(sessions.ID) []byte { return entry(self(victim, wire.Command{Op: wire.Close, Session: 1})) },
			"a replica": func(sessions.ID) []byte {
				return entry(self(sessions.ID{Replica: 1, Epoch: 1}, wire.Command{Op: wire.Close, Session: 1}))
			},
			"a boot": func(liar sessions.ID) []byte { return entry(self(liar, wire.Command{Op: wire.Boot})) },
			"an eviction": func(liar sessions.ID) []byte {
				return entry(self(liar, wire.Command{Op: wire.Evict, Extras: &wire.Extras{Target: h.Session().ID()}}))
			},
			"an expiry": func(liar sessions.ID) []byte {
				e := self(liar, wire.Command{Op: wire.Expire, Replica: victim.Replica, Epoch: 1, TTL: 1e6})
				e.Batch = 0
				return entry(e)
			},
			"a newer version": func(liar sessions.ID) []byte {
				e := self(liar)
				return protocol.GroupFrame(protocol.FrameEntry, 0, wire.AppendEntryWithMinVersion(wire.Version+1, nil, &e))
			},
		} {
			liar := client()
			l.Mu.Lock()
			end := l.Last
			l.Mu.Unlock()
			require.NoError(t, end.Send(lie(probe.Self(liar))))
			synctest.Wait()
			l.Mu.Lock()
			caught := 0
			for _, err := range l.Ends {
				if errors.Is(err, protocol.ErrMalformed) {
					caught++
				}
			}
			l.Mu.Unlock()
			lies++
			require.Equal(t, lies, caught, what)
			require.NoError(t, liar.Close())
		}
		require.NoError(t, h.Validate(ctx))
		simtest.GoesOn(t, l.Nodes)
	})
}

// With several groups a client has one number in all, and names in different groups at once.
func TestClientOfSeveralGroups(t *testing.T) {
	simtest.RunWithClientsOf(t, 3, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		clients := []*quorumlock.Node{client(), client(), client()}
		names := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
		before := fencing.Token(0)
		for round := range 5 {
			for _, c := range clients {
				h, err := c.AcquireAll(ctx, names)
				require.NoError(t, err)
				l.Cut(uint64(round + 1))
				require.NoError(t, h.Validate(ctx))
				require.Greater(t, h.TokenFor("d"), before)
				before = h.TokenFor("d")
				simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
				require.NoError(t, h.Release(ctx))
			}
		}
		l.Cut()
		simtest.Elapse(2 * quorumlock.DefaultSessionTTL)
		l.Cut(2)
		for _, c := range clients {
			h, err := c.AcquireAll(ctx, names)
			require.NoError(t, err)
			require.NoError(t, h.Release(ctx))
		}
	})
}

// A session may be much shorter than its client's own TTL. It outlives a link that swallows all the same.
func TestClientLooksAfterItsShortestSession(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		c, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{SessionTTL: 2 * time.Minute}, l.Dial)
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		short, err := c.OpenSession(simtest.Soon(t), quorumlock.TTL(5*time.Second))
		require.NoError(t, err)
		h, err := short.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		l.Way.SetFaults(swallow)
		simtest.Elapse(sessions.RenewEvery(5 * time.Second))
		l.Way.SetFaults(lab.Faults{}) // for the next links
		simtest.Elapse(time.Minute)
		require.NoError(t, h.Err())
	})
}

// One of several groups has forgotten a client, and the others have not yet. It waits for them without storming the
// replicas, and then begins anew.
func TestClientForgottenByOneGroup(t *testing.T) {
	t.Run("the first", func(t *testing.T) { testClientForgottenBy(t, 0) })
	t.Run("the last", func(t *testing.T) { testClientForgottenBy(t, 2) })
}

func testClientForgottenBy(t *testing.T, group int) {
	simtest.RunWithClientsOf(t, 3, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		c := client()
		before := c.Status().ReplicaID
		l.Cut()
		others := slices.Delete(slices.Clone(s.All(3)), group, group+1)
		for _, own := range others {
			own.Alter(func() { own.Replicas[1].Cut, own.Replicas[2].Cut, own.Replicas[3].Cut = true, true, true }) // the first group's Cut affects all
		}
		simtest.Elapse(quorumlock.DefaultSessionTTL)
		for _, own := range others {
			own.Heal() // a new leader gives everybody a whole lease
		}
		l.Cut(1, 2, 3, 4, 5)
		simtest.Elapse(quorumlock.DefaultSessionTTL / 2)
		require.Contains(t, c.Status().Health.Summary, "expired in one Raft group")
		h, err := c.AcquireAll(simtest.Soon(t), []string{"a", "b", "c", "d", "e", "f", "g", "h"})
		require.NoError(t, err)
		require.NotEqual(t, before, c.Status().ReplicaID)
		require.NoError(t, h.Release(simtest.Soon(t)))
		l.Mu.Lock()
		defer l.Mu.Unlock()
		require.Less(t, len(l.Ends), 100)
	})
}

// Replicas that are far away, or ask a slow application, take longer to welcome a client than a short TTL allows for one try. It is
// linked again all the same.
func TestFarClientIsLinkedAgain(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		l.Way.SetFaults(simtest.Slow(700 * time.Millisecond))
		c, err := simtest.OpenClient(simtest.Soon(t), quorumlock.Options{SessionTTL: 5 * time.Second}, l.Dial)
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		l.Cut(1, 2, 3)
		require.NoError(t, c.Do(simtest.Soon(t), "job", func(context.Context, fencing.Token) error { return nil }))
	})
}

// A session that outlives its client's own TTL is open in all groups. Otherwise those without it would forget the client while
// others still know it, and it could not speak to any of them before the session is over.
func TestLongSessionOfAClientOfSeveralGroups(t *testing.T) {
	simtest.RunWithClientsOf(t, 3, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		c := client()
		long, err := c.OpenSession(simtest.Soon(t), quorumlock.TTL(time.Hour))
		require.NoError(t, err)
		h, err := long.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		simtest.Elapse(time.Second) // OpenSession waits for one group only
		l.Cut()
		simtest.Elapse(time.Duration(testenv.Sized(t, 5, 1)) * time.Minute)
		l.Cut(1, 2, 3)
		require.NoError(t, h.Validate(simtest.Soon(t)))
		require.NoError(t, h.Release(simtest.Soon(t)))
		require.NoError(t, long.Close(simtest.Soon(t)))
	})
}

// A client renews with each link, and not only when the next renewal is due. So it has nearly all of its trust left when
// the cluster has no leader right after the replica at the other end was restarted.
func TestClientRenewsWithEachLink(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		c := client()
		h, err := c.Acquire(simtest.Soon(t), "job")
		require.NoError(t, err)
		last := func() time.Time { return time.Now().Add(h.Remaining() - sessions.Trust(quorumlock.DefaultSessionTTL)) } // renewal that counts
		for before := last(); last().Equal(before); {
			simtest.Elapse(10 * time.Millisecond)
		}
		acked := last()
		simtest.Elapse(time.Until(acked) + time.Second)
		l.Cut(3)
		simtest.Elapse(time.Until(acked) + 2*time.Second)
		s.Cut(1, 2, 4)
		simtest.Elapse(time.Until(acked) + sessions.Trust(quorumlock.DefaultSessionTTL) + 500*time.Millisecond)
		require.NoError(t, h.Err())
		s.Heal()
		simtest.Elapse(time.Minute)
		require.NoError(t, h.Err())
	})
}
