package scenarios

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/fast"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// In a bubble a call takes no time, so these tests run on the fastest machine that there can be.

// openAlone bootstraps a cluster of one replica.
func openAlone(t *testing.T, set func(*quorumlock.Options)) *quorumlock.Node {
	s := simtest.NewLog(1, 1)
	o := s.Options(1)
	set(&o)
	n := s.Open(t, o)
	t.Cleanup(func() { _ = n.Close() })
	require.NoError(t, n.Ready(simtest.Soon(t)))
	return n
}

// leadOf returns how far the counter is ahead of the clock.
func leadOf(n *quorumlock.Node) time.Duration {
	counter := simtest.CounterOf(n)
	return time.Until(time.UnixMicro(int64(counter)))
}

// advanceCounter raises the counter by a command of a process that the test plays.
func advanceCounter(t *testing.T, n *quorumlock.Node, to fencing.Token) {
	e := wire.Entry{Replica: 7, Epoch: 1}
	say := func(c wire.Command) {
		e.Commands, e.At = []wire.Command{c}, time.Now().UnixMilli()
		require.NoError(t, probe.Engine(n, 0).Propose(simtest.Soon(t), wire.AppendEntry(nil, &e)))
		synctest.Wait()
	}
	probe.View(n, 0, func(state lockfsm.View) {
		if p := state.Registry().Process(e.Replica, e.Epoch); p != nil {
			e.Batch = p.Batch
		}
	})
	if e.Batch == 0 {
		say(wire.Command{Op: wire.Boot})
	}
	e.Batch++
	say(wire.Command{Op: wire.AdvanceTokens, Extras: &wire.Extras{Token: to, CallID: e.Batch}})
	require.GreaterOrEqual(t, simtest.CounterOf(n), to)
}

// cycle acquires and releases a lock, and returns its token.
func cycle(t *testing.T, n *quorumlock.Node, name string, opts ...quorumlock.AcquireOption) fencing.Token {
	h, err := n.Acquire(context.Background(), name, opts...)
	if err == nil {
		err = h.Release(context.Background())
	}
	require.NoError(t, err)
	return h.Token()
}

// tokenUsers use up tokens as fast as they can, and call check after each step.
var tokenUsers = map[string]func(t *testing.T, n *quorumlock.Node, check func()){
	"first blocks of all slots": func(t *testing.T, n *quorumlock.Node, check func()) {
		for slot := range shard.Slots {
			cycle(t, n, simtest.NameInSlot(slot, 0))
			check()
		}
	},
	"lingering names in both tiers": func(t *testing.T, n *quorumlock.Node, check func()) {
		names := []string{"strict"}
		for slot := range shard.Slots {
			names = append(names, simtest.NameInSlot(slot, 0))
		}
		var all sync.WaitGroup
		for _, name := range names {
			all.Go(func() {
				for range testenv.Sized(t, 12, 1) {
					for range wire.TokensPerCachedLock {
						cycle(t, n, name, quorumlock.Linger(time.Minute))
					}
					check()
				}
			})
		}
		all.Wait()
	},
	"lost strict blocks": func(t *testing.T, n *quorumlock.Node, check func()) { loseBlocks(t, n, "strict", check) },
	"lost fast blocks":   func(t *testing.T, n *quorumlock.Node, check func()) { loseBlocks(t, n, "fast/job", check) },
	"lost blocks of callers that do not wait": func(t *testing.T, n *quorumlock.Node, check func()) {
		for range 100 {
			s, err := n.OpenSession(simtest.Soon(t))
			require.NoError(t, err)
			ctx, cancel := context.WithCancel(t.Context())
			var caller sync.WaitGroup
			caller.Go(func() { _, _ = s.Acquire(ctx, "job", quorumlock.Linger(time.Minute)) })
			synctest.Wait()
			cancel()
			caller.Wait()
			require.NoError(t, n.Admin().ForceClose(simtest.Soon(t), s.ID(), quorumlock.Audit{By: "ops", Reason: "test"}))
			check()
		}
	},
	"plain fast grants": func(t *testing.T, n *quorumlock.Node, check func()) {
		cycle(t, n, "fast/job")
		advanceCounter(t, n, session.TokenAt(time.Now().Add(session.TokenSlack))) // it saves the grants that lead there
		name := simtest.NameInSlot((shard.SlotOf("fast/job")+1)%shard.Slots, 0)
		for range testenv.Sized(t, 8, 2) {
			for range wire.TokensPerCachedLock {
				cycle(t, n, name)
			}
			check()
		}
	},
}

// loseBlocks has the holder of a lingering lock forced out again and again, which counts a block each time.
func loseBlocks(t *testing.T, n *quorumlock.Node, name string, check func()) {
	for range 100 {
		h := simtest.Acquired(t, n, name, quorumlock.Linger(time.Minute))
		require.NoError(t, n.Admin().ForceRelease(simtest.Soon(t), name, h.Token(), quorumlock.Audit{By: "ops", Reason: "test"}))
		<-h.Done()
		check()
	}
}

func TestTokensStayWithinTheirLead(t *testing.T) {
	for name, use := range tokenUsers {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := openAlone(t, simtest.Unchanged)
				testenv.Eventually(t, "the level rises", func() bool { return n.Status().Level >= wire.Version })
				advanceCounter(t, n, session.TokenAt(time.Now()))
				use(t, n, func() { require.LessOrEqual(t, leadOf(n), session.MaxTokenAhead) })
			})
		})
	}
}

// Each cluster ends with its counter ahead of the clock, and the next one begins at that very moment.
func TestTokensSurviveQuickRecreations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var before fencing.Token
		for range 4 {
			n := openAlone(t, simtest.Unchanged)
			require.Greater(t, cycle(t, n, "invoice"), before)
			testenv.Eventually(t, "the level rises", func() bool { return n.Status().Level >= wire.Version })
			advanceCounter(t, n, session.TokenAt(time.Now()))
			tokenUsers["first blocks of all slots"](t, n, func() {})
			before = simtest.CounterOf(n)
			require.Greater(t, leadOf(n), session.TokenSlack)
			require.NoError(t, n.Close())
		}
	})
}

// Slots leave out no token, and the counter is the maximum of their ceilings.
func TestFastTokensAreContiguous(t *testing.T) {
	testenv.SkipSlow(t)
	synctest.Test(t, func(t *testing.T) {
		n := openAlone(t, func(*quorumlock.Options) {})
		simtest.Elapse(time.Minute)
		names := []string{simtest.NameInSlot(0, 0), simtest.NameInSlot(1, 0)}
		last := []fencing.Token{cycle(t, n, names[0]), cycle(t, n, names[1])}
		for range 3 * fast.MinTokenBlock {
			for i, name := range names {
				if last[i]++; cycle(t, n, name) != last[i] {
					t.Fatalf("%s left out %s", name, last[i])
				}
			}
		}
		synctest.Wait()
		require.GreaterOrEqual(t, simtest.CounterOf(n), last[1])
		require.LessOrEqual(t, simtest.CounterOf(n), last[1]+fast.EntryTokens+2*limits.MaxTokenBlock)
	})
}

// However far the counter is ahead, a busy name costs no other its hold, and no grant takes long.
func TestTokensAheadOfTheClockCostNoHold(t *testing.T) {
	testenv.SkipSlow(t)
	for _, ahead := range []time.Duration{0, session.MaxPlausibleTokenAhead / 2, session.MaxPlausibleTokenAhead + session.TokenSlack, time.Hour, backup.TokenJump * time.Microsecond} {
		t.Run(ahead.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := openAlone(t, func(o *quorumlock.Options) { o.ElectionTimeout = limits.MinElectionTimeout })
				testenv.Eventually(t, "the level rises", func() bool { return n.Status().Level >= wire.Version })
				advanceCounter(t, n, session.TokenAt(time.Now().Add(ahead)))
				beside, busy := simtest.Acquired(t, n, simtest.NameInSlot(0, 0)), simtest.NameInSlot(0, 1)
				begun, last := time.Now(), fencing.Token(0)
				const grants = 2 * limits.MaxTokenBlock
				for range grants {
					asked, token := time.Now(), cycle(t, n, busy, quorumlock.Linger(time.Minute))
					if took := time.Since(asked); took > session.MaxTokenWait || token <= last {
						t.Fatalf("token %s after %s took %v", token, last, took)
					}
					last = token
				}
				require.NoError(t, beside.Err())
				require.Less(t, time.Since(begun), grants*session.MinTokenInterval+session.MaxPlausibleTokenAhead)
			})
		})
	}
}
