package fast_test

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// A fastSim is a cluster in which one test after the other attacks the argument of docs/design/fast-tier.md. Replica 4 holds a lock of
// the tier that replica 1 has granted. Then nothing comes to replica 4 any more, or from it.
type fastSim struct {
	*simtest.Sim
	t       *testing.T
	ctx     context.Context
	nodes   map[uint64]*quorumlock.Node
	options map[uint64]quorumlock.Options
	hold    *quorumlock.Hold
	slot    int
}

func inFastSim(t *testing.T, set func(o *quorumlock.Options), test func(x *fastSim)) {
	options := make(map[uint64]quorumlock.Options)
	simtest.RunWith(t, func(o *quorumlock.Options, _ func() time.Duration) {
		set(o)
		options[o.ReplicaID] = *o
	}, func(t *testing.T, s *simtest.Sim, nodes map[uint64]*quorumlock.Node, _ func(time.Duration)) {
		x := &fastSim{Sim: s, t: t, ctx: simtest.Soon(t), nodes: nodes, options: options}
		const name = "fast/0"
		x.slot = shard.SlotOf(name)
		simtest.TakeSlot(t, nodes[1], x.slot)
		x.hold = simtest.Acquired(t, nodes[4], name)
		require.EqualValues(t, 1, simtest.SlotOwner(nodes[1], x.slot))
		synctest.Wait() // every replica knows the owner
		test(x)
	})
}

func (x *fastSim) slotAt(id uint64) fast.SlotProbe {
	return fast.ProbeSlotAt(probe.Parts(x.nodes[id]).SlotOwner, x.slot)
}

// restart has a replica die and start again at once, which ends all that it had.
func (x *fastSim) restart(id uint64) {
	require.NoError(x.t, x.nodes[id].Close())
	x.nodes[id] = x.Open(x.t, x.options[id])
}

// taken has others take the lock, and looks whether its holder knew before that it had lost it.
func (x *fastSim) taken() {
	x.t.Helper()
	from := time.Now()
	next, err := x.nodes[5].Acquire(x.ctx, x.hold.Name())
	require.NoError(x.t, err)
	require.NoError(x.t, next.Err())
	require.ErrorIs(x.t, x.hold.Err(), quorumlock.ErrLost, "another process has the lock")
	require.Greater(x.t, next.Token(), x.hold.Token())
	x.t.Logf("granted again after %v", time.Since(from))
	x.Heal()
}

// An owner that starts again knows nothing of what it has granted, and the log ends what it had at once.
func TestFastOwnerRestarts(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		simtest.Elapse(10 * electionTimeout) // so that the holder relies on a later renewal than the grant of the slot
		x.Cut(4)
		x.restart(1)
		x.taken()
	})
}

// An owner that was forced out does not know it, and goes on to answer whoever is in its process.
func TestFastOwnerIsCutOffWithItsHolder(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		simtest.Elapse(10 * electionTimeout)
		require.NoError(t, x.hold.Release(x.ctx))
		own, err := x.nodes[1].TryAcquire(x.ctx, x.hold.Name())
		require.NoError(t, err)
		x.hold = own
		x.Cut(1)
		require.NoError(t, x.nodes[2].Admin().ForceClose(x.ctx, simtest.SlotSession(x.nodes[1], x.slot), quorumlock.Audit{By: "somebody", Reason: "test"}))
		x.taken()
	})
}

// The next owner has the table, and is lost with it before it has served anybody. The holder still relies on the first one.
func TestFastTargetRestarts(t *testing.T) {
	for name, set := range map[string]func(*quorumlock.Options){
		"alike": simtest.Unchanged,
		"with a shorter election timeout": func(o *quorumlock.Options) {
			if o.ReplicaID != 2 {
				o.ElectionTimeout, o.SessionTTL = 10*time.Second, time.Minute
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFastSim(t, set, func(x *fastSim) {
				x.Cut(4)
				require.NoError(t, x.slotAt(1).HandOver(x.ctx, 2))
				require.EqualValues(t, 2, simtest.SlotOwner(x.nodes[2], x.slot))
				x.restart(2)
				x.taken()
			})
		})
	}
}

// offer offers the slot in the place of its owner, up to where the next owner waits for the lock and has the table, but for its end.
func (x *fastSim) offer(to uint64) (s link.Stream, target sessions.ID) {
	return x.offerWithDelay(to, sessions.Lease(limits.MinTTLElectionTimeouts*probe.Options(x.nodes[1]).ElectionTimeout))
}

// longTargetLease lets replica 2 keep its session while it lags for a whole lock delay.
func longTargetLease(o *quorumlock.Options) {
	if o.ReplicaID == 2 {
		o.ElectionTimeout, o.SessionTTL = 2*electionTimeout, time.Minute
	}
}

// offerToLaggingTarget offers the slot to replica 2, which then misses the loss of the owner and so stays in the queue.
// It needs longTargetLease. catchUp waits until the log has granted the target the slot, and lets it see that.
func (x *fastSim) offerToLaggingTarget() (s link.Stream, target sessions.ID, catchUp func()) {
	x.lead(5)
	s, target = x.offerWithDelay(2, 8*electionTimeout)
	synctest.Wait()
	x.Pause(2, true)
	return s, target, func() {
		testenv.Eventually(x.t, "the target is granted the slot after the lock delay, like any waiter",
			func() bool { return simtest.SlotOwner(x.nodes[5], x.slot) == 2 })
		x.CatchUp(2)
		synctest.Wait()
	}
}

func (x *fastSim) offerWithDelay(to uint64, delay time.Duration) (s link.Stream, target sessions.ID) {
	o := x.slotAt(1)
	s, err := probe.Host(x.nodes[1]).Connect(x.ctx, to)
	require.NoError(x.t, err)
	require.NoError(x.t, s.Send(binary.AppendUvarint([]byte{protocol.FrameHandover, byte(x.slot)}, uint64(delay))))
	frame, err := s.Receive()
	require.NoError(x.t, err)
	require.NoError(x.t, json.Unmarshal(frame, &target))
	testenv.Eventually(x.t, "it waits", func() (waits bool) {
		probe.View(x.nodes[1], shard.GroupOf(shard.SlotName(x.slot), probe.Options(x.nodes[1]).Groups), func(state lockfsm.View) {
			for c := range state.Queue(shard.SlotName(x.slot)).Waiters() {
				waits = waits || c.Session == target
			}
		})
		return waits
	})
	o.Log().Pause()
	require.NoError(x.t, o.SendTable(s))
	return s, target
}

// The next owner gives up at the moment at which the slot is handed to it, since it did not get all of the table. It has not heard of
// the slot then.
func TestFastTargetGivesUp(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		s, target := x.offer(2)
		x.Cut(4)
		x.Pause(2, true)
		require.NoError(t, x.slotAt(1).Hold().HandOver(x.ctx, target))
		s.Close()
		simtest.Elapse(10 * time.Millisecond)
		x.Pause(2, false)
		x.taken()
	})
}

// The next owner waits no more when the slot is handed to it.
func TestFastTargetIsGone(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		s, target := x.offer(2)
		defer s.Close()
		x.Cut(4)
		x.Pause(1, true) // what it does not see yet is that the other one gives up
		require.NoError(t, x.nodes[3].Admin().ForceClose(x.ctx, target, quorumlock.Audit{By: "somebody", Reason: "test"}))
		handed := make(chan error, 1)
		go func() { handed <- x.slotAt(1).TransferLock(x.ctx, target) }()
		simtest.Elapse(10 * time.Millisecond)
		x.Pause(1, false)
		require.ErrorIs(t, <-handed, quorumlock.ErrNoWaiter)
		x.taken()
	})
}

// The owner dies after it has sent the table. The next owner gives up before it could be granted the slot like anybody else who waits: it
// would have to lose it again, and nobody could have the slot for a second lock delay.
func TestFastOwnerDiesHandingOver(t *testing.T) {
	delay := sessions.Lease(limits.MinTTLElectionTimeouts * quorumlock.DefaultElectionTimeout)
	for name, test := range map[string]struct {
		die    func(x *fastSim, target sessions.ID)
		within time.Duration
	}{
		"and starts again": {func(x *fastSim, _ sessions.ID) { x.restart(1) }, delay},
		"without a word":   {func(x *fastSim, _ sessions.ID) { x.Cut(1) }, delay},
		"before it says that the slot is handed over": {func(x *fastSim, target sessions.ID) {
			require.NoError(x.t, x.slotAt(1).Hold().HandOver(x.ctx, target))
			synctest.Wait()
			x.restart(1)
		}, delay},
	} {
		t.Run(name, func(t *testing.T) {
			inFastSim(t, simtest.Unchanged, func(x *fastSim) {
				s, target := x.offer(2)
				defer s.Close()
				require.NoError(t, s.Send(nil))
				synctest.Wait() // the next owner has all of the table
				x.Cut(4)
				died := time.Now()
				test.die(x, target)
				x.taken()
				require.Less(t, time.Since(died), test.within+delay*3/4) // a client may ask somebody in vain meanwhile
			})
		})
	}
}

// The log has granted the next owner the slot, but that one does not know, and gives up. It ends its session in a way that keeps the lock
// delay all the same, in whatever group the slot's name is.
func TestFastTargetKnowsLessThanTheLog(t *testing.T) {
	inFastSim(t, func(o *quorumlock.Options) { o.Groups = 3 }, func(x *fastSim) {
		n := x.nodes[2]
		group := shard.GroupOf(shard.SlotName(x.slot), 3)
		for next := group; next == group; { // where any other session would be opened next
			last, err := n.OpenSession(x.ctx)
			require.NoError(t, err)
			next = int(last.ID().Replica+last.ID().Seq+1) % 3
		}
		behind := x.All(3)[group]
		pause := func(paused bool) { behind.Alter(func() { behind.Replicas[2].Paused = paused }) }
		pause(true)
		time.AfterFunc(time.Second, func() { pause(false) })
		s, target := x.offer(2)
		require.NoError(t, s.Send(nil))
		x.Cut(4)
		require.NoError(t, x.slotAt(1).Hold().HandOver(x.ctx, target))
		s.Close()
		x.taken()
	})
}

// The owner does not hear that the next one waits, and ends. No ctx of its own ends the hand-over then.
func TestFastOwnerEndsHandingOver(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		owner, over := x.slotAt(1), make(chan error, 1)
		x.Pause(1, true)
		go func() { over <- owner.HandOver(context.Background(), 2) }()
		simtest.Elapse(10 * time.Millisecond)
		_ = x.nodes[1].Close()
		require.Error(t, <-over)
		x.Pause(1, false)
	})
}

// Somebody else had the slot between the owner who made the table and the one who has it. The table is not to be used.
func TestFastTableIsOutdated(t *testing.T) {
	inFastSim(t, longTargetLease, func(x *fastSim) {
		s, _, catchUp := x.offerToLaggingTarget()
		require.NoError(t, s.Send(nil))
		x.Cut(4)
		target := x.slotAt(2)
		require.NoError(t, x.nodes[3].Admin().ForceClose(x.ctx, simtest.SlotSession(x.nodes[1], x.slot), quorumlock.Audit{By: "somebody", Reason: "test"}))
		catchUp()
		s.Close()
		require.Error(t, target.Settled())
		require.NotNil(t, target.Hold())
		x.taken()
	})
}

// A snapshot hides from the owner that it had lost the slot before it handed that over, so it says that all went well. The next owner has
// the table after the lock delay, when nobody relies on it any more.
func TestFastOwnerGetsASnapshot(t *testing.T) {
	inFastSim(t, longTargetLease, func(x *fastSim) {
		s, target, catchUp := x.offerToLaggingTarget()
		defer s.Close()
		require.NoError(t, s.Send(nil))
		x.Cut(4)
		x.Pause(1, true)
		owner, next := x.slotAt(1), x.slotAt(2)
		require.NoError(t, x.nodes[3].Admin().ForceClose(x.ctx, simtest.SlotSession(x.nodes[1], x.slot), quorumlock.Audit{By: "somebody", Reason: "test"}))
		handed := make(chan error, 1)
		go func() { handed <- owner.TransferLock(x.ctx, target) }()
		simtest.Elapse(10 * time.Millisecond)
		x.CatchUp(1)
		require.NoError(t, <-handed)
		require.NoError(t, s.Send([]byte{protocol.FrameHandover}))
		catchUp()
		require.NoError(t, next.Settled())
		require.ErrorIs(t, x.hold.Err(), quorumlock.ErrLost)
		x.taken()
	})
}

// However many tokens one batch needs, its owner has reserved them before. Else the owner would have to stop, and all locks of the slot
// would be lost.
func TestFastTokensOutlastABatch(t *testing.T) {
	testenv.SkipSlow(t)
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		o := x.slotAt(1)
		log := o.Log()
		var me sessions.ID
		batch := uint64(0)
		say := func(commands ...wire.Command) {
			for some := range slices.Chunk(commands, limits.MaxBatchCommands) {
				batch++
				require.NoError(t, log.Propose(x.ctx, wire.AppendEntry(nil, &wire.Entry{Replica: me.Replica, Epoch: me.Epoch, Batch: batch, Commands: some})))
			}
		}
		key := [16]byte{1}
		enrol := wire.Entry{Replica: 1, Epoch: uint64(o.Hold().Token()), At: time.Now().UnixMilli(),
			Commands: []wire.Command{{Op: wire.Enroll, TTL: 60_000, Extras: &wire.Extras{Key: key}}}}
		require.NoError(t, log.Propose(x.ctx, wire.AppendEntry(nil, &enrol)))
		o.View(func(state lockfsm.View) { me = state.Client(key) })
		require.NotZero(t, me)
		say(wire.Command{Op: wire.Open, Session: 1, TTL: 60_000}, wire.Command{Op: wire.Open, Session: 2, TTL: 60_000})

		// Each hold lingers, and is released with all the tokens that it could have used.
		var commands []wire.Command
		for hold := uint64(1); hold <= limits.MaxBatchCommands/2; hold++ {
			name := fmt.Sprint("fast/lingers/", hold)
			commands = append(commands, wire.Command{Op: wire.AcquireCached, Session: 1, RequestSeq: hold, Mode: uint8(queue.Exclusive), Extras: &wire.Extras{Names: []string{name}}},
				wire.Command{Op: wire.Release, Session: 1, RequestSeq: hold, NameHash: lockfsm.Hash(name)})
		}
		say(commands...)
		require.NoError(t, x.hold.Validate(x.ctx))

		// All that a session holds is waited for when it ends.
		const many = limits.MaxTokenBlock/2 + 1
		commands = nil
		for _, session := range []uint64{1, 2} {
			for i := range uint64(many) {
				commands = append(commands, wire.Command{Op: wire.Acquire, Session: session, RequestSeq: session*many + i, Name: fmt.Sprint("fast/", i, "/"), Mode: uint8(queue.Exclusive), Wait: true, MaxWaiters: 1})
			}
		}
		say(commands...)
		synctest.Wait()
		o.DropSpareTokens()
		say(wire.Command{Op: wire.Close, Session: 1})
		o.View(func(state lockfsm.View) {
			holds, _ := state.Counts(sessions.ID{Replica: me.Replica, Epoch: me.Epoch, Seq: 2})
			require.Equal(t, many, holds)
		})
		require.NoError(t, x.hold.Validate(x.ctx))
	})
}

// An owner can be trusted for less time than a session of a holder. That alarms nobody.
func TestFastHoldersAreNotAlarmed(t *testing.T) {
	var alarms atomic.Int64
	inFastSim(t, func(o *quorumlock.Options) {
		o.OnJeopardy = func(*quorumlock.Session, time.Time) { alarms.Add(1) }
	}, func(x *fastSim) {
		simtest.Elapse(time.Minute)
		require.NoError(t, x.hold.Err())
		require.Zero(t, alarms.Load())
		x.Cut(1)
		<-x.hold.Done()
		require.NotZero(t, alarms.Load(), "the owner is lost")
		x.Heal()
	})
}

// A replica that shuts down is offered a slot by another one that does.
func TestFastOwnersLeaveTogether(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		leaveFastTier(x.ctx, x.nodes[2])
		require.Error(t, x.slotAt(1).HandOver(x.ctx, 2))
	})
}

// Two calls of a hosted session find it unknown in a slot, and both open it. The caller of the slower one goes. What the other
// one was granted stays.
func TestFastHostedSessionIsOpenedTwice(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		t := x.t
		require.NoError(t, x.hold.Release(x.ctx))
		o := x.slotAt(1)
		f := simtest.ForgeInSlot(t, x.nodes[2], 1, x.slot)
		defer f.Close()
		q := &protocol.ServiceQuery{Op: wire.AcquireWithOptions, Session: "worker", TTL: 10 * time.Second, Lock: x.hold.Name(), Mode: quorumlock.ModeExclusive}
		var told struct{ Grant link.Grant }
		require.NoError(t, json.Unmarshal(f.Ask(protocol.Query{Number: 1, Kind: protocol.QueryService, Service: q}).Body, &told))
		require.Greater(t, told.Grant.Lease, time.Second)
		o.Log().Pause()
		gone, cancel := context.WithTimeout(x.ctx, time.Millisecond)
		defer cancel()
		require.ErrorIs(t, o.OpenServiceSession(gone, q), context.DeadlineExceeded)
		o.Log().Resume()
		synctest.Wait()
		_, err := x.nodes[4].TryAcquire(x.ctx, q.Lock)
		require.ErrorIs(t, err, quorumlock.ErrHeld, "the lock has two holders")
	})
}

// A call has found no client of a slot, and goes on when another call has opened one. Shutdown still frees what that one holds.
func TestFastSlotHasOneClient(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		t := x.t
		fast.ProbeOpenSlotClient(probe.Parts(x.nodes[4]).FastTier, x.slot)
		require.NoError(t, x.nodes[4].Shutdown(x.ctx))
		_, err := x.nodes[5].TryAcquire(x.ctx, x.hold.Name())
		require.NoError(t, err)
	})
}

// Shutdown ends a wait for a fast lock, and the call does not ask anew: nobody would free what it gets.
func TestFastWaitEndsWithShutdown(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		t, n := x.t, x.nodes[4]
		waited := make(chan error)
		go func() {
			_, err := n.Acquire(x.ctx, x.hold.Name())
			waited <- err
		}()
		synctest.Wait()
		leaveFastTier(x.ctx, n) // the first step of Shutdown; the others take their time
		require.ErrorIs(t, <-waited, quorumlock.ErrClosed)
		require.NoError(t, n.Shutdown(x.ctx))
		_, err := x.nodes[5].TryAcquire(x.ctx, x.hold.Name())
		require.NoError(t, err)
	})
}

// Release after MaxHold frees a fast lock at once, also in the process of the slot's owner.
func TestFastIsReleasedAfterMaxHold(t *testing.T) {
	inFastSim(t, simtest.Unchanged, func(x *fastSim) {
		t, name := x.t, x.hold.Name()
		require.NoError(t, x.hold.Release(x.ctx))
		for _, id := range []uint64{1, 4} {
			h, err := x.nodes[id].Acquire(x.ctx, name, quorumlock.MaxHold(time.Second), quorumlock.LockDelay(time.Hour))
			require.NoError(t, err)
			<-h.Done()
			synctest.Wait()
			require.ErrorIs(t, h.Release(x.ctx), quorumlock.ErrMaxHold)
			synctest.Wait()
			next, err := x.nodes[5].TryAcquire(x.ctx, name)
			require.NoError(t, err)
			require.NoError(t, next.Release(x.ctx))
		}
	})
}

// leaveFastTier takes the first step of Shutdown.
func leaveFastTier(ctx context.Context, n *quorumlock.Node) {
	if p := probe.Parts(n); p.SlotOwner != nil {
		_ = p.SlotOwner.Shutdown(ctx)
	} else {
		_ = p.FastTier.Shutdown(ctx)
	}
}

// A lagging owner applies the revocation of its slot, and a later renewal, while it computes a client's lease. A lease
// from that renewal would outlast the slot's lock delay. The lease clock stands in for a preemption.
func TestRevokedOwnerPromisesNothingFromALaterRenewal(t *testing.T) {
	var preempt atomic.Pointer[func()]
	inFastSim(t, func(o *quorumlock.Options) {
		if read := probe.LeaseClock(*o); o.ReplicaID == 1 {
			probe.SetLeaseClock(o, func() time.Duration {
				if f := preempt.Swap(nil); f != nil {
					(*f)()
				}
				return read()
			})
		}
	}, func(x *fastSim) {
		x.lead(5)
		ownership := x.slotAt(1).Hold()
		x.Pause(1, true)
		require.NoError(t, x.nodes[2].Admin().ForceRelease(x.ctx, ownership.Name(), ownership.Token(), quorumlock.Audit{By: "somebody", Reason: "test"}))
		simtest.Elapse(2 * electionTimeout)
		synctest.Wait()
		before := ownership.Remaining()
		require.Positive(t, before)

		catchUp := func() {
			x.Pause(1, false)
			synctest.Wait()
		}
		preempt.Store(&catchUp)
		require.LessOrEqual(t, ownership.Remaining(), before)
		require.ErrorIs(t, ownership.Err(), quorumlock.ErrLost)
	})
}
