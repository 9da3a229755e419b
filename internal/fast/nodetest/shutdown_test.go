package fast_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

const electionTimeout = quorumlock.DefaultElectionTimeout

// nameOfAnother returns a fast name in another slot, and gives that slot to a replica that has no other part in the test.
func (x *fastSim) nameOfAnother() (name string, owner uint64) {
	slot := (x.slot + 1) % shard.Slots
	simtest.TakeSlot(x.t, x.nodes[3], slot)
	return simtest.NameInSlot(slot, 0), 3
}

// stillHeld checks that the hold outlasts the trust that any former owner has given.
func (x *fastSim) stillHeld() {
	x.t.Helper()
	simtest.Elapse(limits.MinTTLElectionTimeouts * electionTimeout)
	require.NoError(x.t, x.hold.Validate(x.ctx))
}

// shutDown begins the Shutdown of a replica, and returns its result.
func (x *fastSim) shutDown(id uint64) <-chan error {
	result := make(chan error, 1)
	go func() { result <- x.nodes[id].Shutdown(x.ctx) }()
	return result
}

// The replica that shuts down holds a lock of a dead owner. That delays neither its hand-over nor its strict locks.
func TestShutdownBesideADeadOwner(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		orphan, dead := x.nameOfAnother()
		for _, name := range []string{orphan, "strict"} {
			_, err := x.nodes[1].Acquire(x.ctx, name)
			require.NoError(t, err)
		}
		x.Cut(dead)
		begun, result := time.Now(), x.shutDown(1)
		_, err := x.nodes[5].Acquire(x.ctx, "strict")
		require.NoError(t, err)
		simtest.Elapse(electionTimeout / 2)
		require.NotContains(t, []uint64{0, 1}, simtest.SlotOwner(x.nodes[5], x.slot))
		require.Less(t, time.Since(begun), electionTimeout)
		require.NoError(t, <-result)
		require.LessOrEqual(t, time.Since(begun), limits.MinTTLElectionTimeouts*electionTimeout, "it waits for the expiry, not for the lock delay")
		x.stillHeld()
	})
}

// A replica begins to shut down while a slot is on its way to it.
func TestShutdownOfATransferTarget(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		o, handed := x.slotAt(1), make(chan error, 1)
		require.True(t, o.Pause(x.ctx))
		go func() { handed <- o.HandOver(x.ctx, 2) }()
		simtest.Elapse(electionTimeout / 10) // the target waits for the table
		result := x.shutDown(2)
		synctest.Wait()
		o.Resume()
		require.NoError(t, <-handed)
		require.NoError(t, <-result)
		x.stillHeld()
	})
}

func TestShutdownRetriesAHandOver(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		x.Alter(func() { x.Replicas[1].Apart = true })
		result := x.shutDown(1)
		simtest.Elapse(electionTimeout / 2)
		x.Alter(func() { x.Replicas[1].Apart = false })
		require.NoError(t, <-result)
		x.stillHeld()
	})
}

// The first target accepts the offer, and then hears nothing of the log.
func TestShutdownSkipsAStuckTarget(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		stuck := simtest.SlotOrder(x.nodes[1])[1]
		x.Alter(func() { x.Replicas[stuck].Paused = true })
		require.NoError(t, x.nodes[1].Shutdown(x.ctx))
		x.stillHeld()
	})
}

func TestShutdownReportsLocksThatItCosts(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		for id := uint64(2); id <= 5; id++ {
			x.Alter(func() { x.Replicas[id].Paused = true })
		}
		require.ErrorContains(t, x.nodes[1].Shutdown(x.ctx), "not handed over, so its locks are lost (1 in use)")
	})
}

// Each replica holds a lock in a slot of another, and none has a transfer target.
func TestShutdownOfAllOwners(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		for i := range 40 {
			_, err := x.nodes[uint64(i%5+1)].Acquire(x.ctx, fmt.Sprint("fast/each", i))
			require.NoError(t, err)
		}
		begun := time.Now()
		var all sync.WaitGroup
		for _, n := range x.nodes {
			all.Go(func() { assert.NoError(t, n.Shutdown(x.ctx)) })
		}
		all.Wait()
		require.LessOrEqual(t, time.Since(begun), 3*electionTimeout)
	})
}

// The quorum leaves while the owner waits for the log entry of its handover.
func TestShutdownAbandonsAHandoverWithoutAQuorum(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		require.NoError(t, x.hold.Release(x.ctx))
		o, target := x.slotAt(1), simtest.SlotOrder(x.nodes[1])[1]
		require.True(t, o.Pause(x.ctx))
		result := x.shutDown(1)
		simtest.Elapse(electionTimeout / 10) // the target waits for the table
		synctest.Wait()                      // until the owner has applied its entries, since the handover would queue behind them
		x.Alter(func() { x.Replicas[1].Paused = true })
		o.Resume()
		simtest.Elapse(electionTimeout / 10)
		require.Equal(t, target, simtest.SlotOwner(x.nodes[target], x.slot), "the handover is committed")

		begun := time.Now()
		for id := uint64(2); id <= 5; id++ {
			if id != target {
				require.NoError(t, x.nodes[id].Shutdown(x.ctx))
			}
		}
		require.NoError(t, <-result)
		require.Less(t, time.Since(begun), 2*electionTimeout)
	})
}

func TestShutdownOfAClientReleasesFastLocksOrSaysSo(t *testing.T) {
	for _, timeout := range []time.Duration{time.Minute, 3 * electionTimeout / 2} {
		simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
			ctx, other, way := simtest.Soon(t), client(), l.NewRoute(1, 2, 3, 4, 5)
			c, err := simtest.OpenClient(ctx, quorumlock.Options{SessionTTL: time.Minute}, way.Dial)
			require.NoError(t, err)
			defer c.Close()
			_, err = c.Acquire(ctx, "fast/job")
			require.NoError(t, err)
			way.SetFaults(lab.Faults{Drop: [2]bool{true, true}})
			defer time.AfterFunc(2*electionTimeout, func() { way.SetFaults(lab.Faults{}); way.Cut() }).Stop()
			bounded, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			if err := c.Shutdown(bounded); timeout < time.Minute {
				require.ErrorIs(t, err, context.DeadlineExceeded)
			} else {
				require.NoError(t, err)
				_, err = other.TryAcquire(ctx, "fast/job")
				require.NoError(t, err)
			}
		})
	}
}

// A strict session with a short TTL lapses first. That says nothing about the fast lock, which has a longer one.
func TestShutdownOutlastsAShortSession(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
		ctx, other, way := simtest.Soon(t), client(), l.NewRoute(1, 2, 3, 4, 5)
		c, err := simtest.OpenClient(ctx, quorumlock.Options{SessionTTL: 20 * electionTimeout}, way.Dial)
		require.NoError(t, err)
		defer c.Close()
		_, err = c.Acquire(ctx, "fast/job")
		require.NoError(t, err)
		_, err = c.OpenSession(ctx, quorumlock.TTL(limits.MinTTLElectionTimeouts*electionTimeout))
		require.NoError(t, err)
		way.SetFaults(lab.Faults{Drop: [2]bool{true, true}})
		require.NoError(t, c.Shutdown(ctx))
		_, err = other.TryAcquire(ctx, "fast/job")
		require.NoError(t, err)
	})
}

// The same on a replica that is cut off, where the short session is the one that owns a slot.
func TestShutdownOutlastsTheSessionOfASlot(t *testing.T) {
	inFastSim(t, func(o *quorumlock.Options) { o.SessionTTL = 20 * electionTimeout }, func(x *fastSim) {
		name, _ := x.nameOfAnother()
		_, err := x.nodes[1].Acquire(x.ctx, name)
		require.NoError(t, err)
		x.Cut(1)
		require.NoError(t, x.nodes[1].Shutdown(x.ctx))
		_, err = x.nodes[5].TryAcquire(x.ctx, name)
		require.NoError(t, err)
	})
}

// These calls end the context of the hold that they were given.
func TestCallsOutlastTheContextOfTheirOwnHold(t *testing.T) {
	for _, name := range []string{"job", "fast/job"} {
		simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
			ctx, other, way := simtest.Soon(t), client(), l.NewRoute(1, 2, 3, 4, 5)
			c, err := simtest.OpenClient(ctx, quorumlock.Options{}, way.Dial)
			require.NoError(t, err)
			defer c.Close()
			way.SetFaults(lab.Faults{Delay: [2]time.Duration{10 * time.Millisecond, 0}})
			free := func() {
				h, err := other.TryAcquire(ctx, name)
				require.NoError(t, err)
				require.NoError(t, h.Release(ctx))
			}

			s, err := c.OpenSession(ctx)
			require.NoError(t, err)
			h, err := s.Acquire(ctx, name)
			require.NoError(t, err)
			held, cancel := h.Context(ctx)
			defer cancel()
			require.NoError(t, s.Close(held))
			free()

			h, err = c.Acquire(ctx, name)
			require.NoError(t, err)
			target, err := other.OpenSession(ctx)
			require.NoError(t, err)
			go func() { _, _ = target.Acquire(ctx, name) }()
			simtest.Elapse(electionTimeout)
			info, err := c.Describe(ctx, name)
			require.NoError(t, err)
			held, cancel = h.Context(ctx)
			defer cancel()
			require.NoError(t, h.HandOver(held, info.Waiters[0].Session))
			require.NoError(t, target.Close(ctx))

			err = c.Do(ctx, name, func(held context.Context, _ fencing.Token) error {
				require.NoError(t, c.Shutdown(held))
				return nil
			})
			require.ErrorIs(t, err, quorumlock.ErrClosed)
			free()
		})
	}
}

func TestShutdownEndsWithTheParentOfItsOwnHold(t *testing.T) {
	for _, want := range []error{context.DeadlineExceeded, context.Canceled} {
		inFastSim(t, simtest.Unchanged, func(x *fastSim) {
			ctx, cancel := context.WithTimeout(x.ctx, 2*electionTimeout)
			defer cancel()
			end, _ := ctx.Deadline()
			if want == context.Canceled {
				end = end.Add(-electionTimeout)
				time.AfterFunc(time.Until(end), cancel)
			}
			_ = x.nodes[5].Do(ctx, "outer", func(outer context.Context, _ fencing.Token) error {
				return x.nodes[5].Do(outer, "inner", func(held context.Context, _ fencing.Token) error {
					x.Cut(5)
					require.ErrorIs(t, x.nodes[5].Shutdown(held), want)
					return nil
				})
			})
			require.WithinRange(t, time.Now(), end, end.Add(electionTimeout/4))
		})
	}
}

func TestShutdownOutlastsTheContextOfItsOwnTerm(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		term, err := election.Campaign(x.ctx, x.nodes[5], "leader")
		require.NoError(t, err)
		leading, cancel := term.Context(x.ctx)
		defer cancel()
		x.Alter(func() { x.Faults.Delay = electionTimeout / 10 })
		require.NoError(t, x.nodes[5].Shutdown(leading))
	})
}

// A Shutdown lists the slots once for each that is slow. A list that waited for its turn at a mutex would stop the bubble's clock.
func TestListsOfAClientWaitForEachOther(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, s *simtest.Sim, _ *simtest.Links, client func() *quorumlock.Node) {
		ctx, c := simtest.Soon(t), client()
		_, err := c.Acquire(ctx, "job")
		require.NoError(t, err)
		s.Alter(func() { s.Faults.Delay = electionTimeout / 10 })
		var all sync.WaitGroup
		for range 3 {
			all.Go(func() {
				var names []string
				for l, err := range c.List(ctx, "job") {
					assert.NoError(t, err)
					names = append(names, l.Name)
				}
				assert.Equal(t, []string{"job"}, names)
			})
		}
		all.Wait()
	})
}

func TestShutdownLetsClientsRenewShortLeases(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		simtest.Elapse(electionTimeout)
		x.Mute(1, true)
		for x.hold.Remaining() > electionTimeout {
			simtest.Elapse(time.Millisecond)
		}
		x.Heal()
		for x.slotAt(1).Hold().Remaining() < 3*electionTimeout {
			require.NoError(t, x.hold.Err())
			simtest.Elapse(time.Millisecond)
		}
		atPause, result := x.hold.Remaining(), x.shutDown(1)
		for synctest.Wait(); simtest.SlotOwner(x.nodes[5], x.slot) == 1; simtest.Elapse(time.Millisecond) {
			atPause = x.hold.Remaining()
		}
		require.Greater(t, atPause, 3*electionTimeout/2)
		require.NoError(t, <-result)
		x.stillHeld()
	})
}
