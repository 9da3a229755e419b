package quorumlock

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
)

// In a bubble a call takes no time, so these tests run on the fastest machine that there can be.

// openAlone bootstraps a cluster of one replica.
func openAlone(t *testing.T, set func(*Options)) *Node {
	s := newSim(1, 1)
	o := s.options(1)
	set(&o)
	n := s.open(t, o)
	t.Cleanup(func() { _ = n.Close() })
	require.NoError(t, n.Ready(soon(t)))
	return n
}

// nameInSlot returns the i-th name of a slot.
func nameInSlot(slot, i int) string {
	for k := 0; ; k++ {
		if name := fmt.Sprint("fast/", i, "/", k); slotOf(name) == slot {
			return name
		}
	}
}

func counterOf(n *Node) (counter fencing.Token) {
	n.groups[0].fsm.view(func(state lockfsm.View) { counter = state.Token() })
	return counter
}

// leadOf returns how far the counter is ahead of the clock.
func leadOf(n *Node) time.Duration {
	counter := counterOf(n)
	return time.Until(time.UnixMicro(int64(counter)))
}

func advanceCounter(t *testing.T, n *Node, to fencing.Token) {
	require.NoError(t, n.groups[0].call(soon(t), "", wire.Command{Op: wire.Advance, More: &wire.More{Token: to}}))
}

// cycle acquires and releases a lock, and returns its token.
func cycle(t *testing.T, n *Node, name string, opts ...AcquireOption) fencing.Token {
	h, err := n.Acquire(context.Background(), name, opts...)
	if err == nil {
		err = h.Release(context.Background())
	}
	require.NoError(t, err)
	return h.Token()
}

// tokenUsers use up tokens as fast as they can, and call check after each step.
var tokenUsers = map[string]func(t *testing.T, n *Node, check func()){
	"first blocks of all slots": func(t *testing.T, n *Node, check func()) {
		for slot := range fastSlots {
			cycle(t, n, nameInSlot(slot, 0))
			check()
		}
	},
	"lingering names in both tiers": func(t *testing.T, n *Node, check func()) {
		names := []string{"strict"}
		for slot := range fastSlots {
			names = append(names, nameInSlot(slot, 0))
		}
		var all sync.WaitGroup
		for _, name := range names {
			all.Go(func() {
				for range 12 {
					for range wire.Block {
						cycle(t, n, name, Linger(time.Minute))
					}
					check()
				}
			})
		}
		all.Wait()
	},
	"lost strict blocks": func(t *testing.T, n *Node, check func()) { loseBlocks(t, n, "strict", check) },
	"lost fast blocks":   func(t *testing.T, n *Node, check func()) { loseBlocks(t, n, "fast/job", check) },
	"lost blocks of callers that do not wait": func(t *testing.T, n *Node, check func()) {
		for range 100 {
			s, err := n.OpenSession(soon(t))
			require.NoError(t, err)
			ctx, cancel := context.WithCancel(t.Context())
			var caller sync.WaitGroup
			caller.Go(func() { _, _ = s.Acquire(ctx, "job", Linger(time.Minute)) })
			synctest.Wait()
			cancel()
			caller.Wait()
			require.NoError(t, n.Admin().ForceClose(soon(t), s.id, Audit{By: "ops", Reason: "test"}))
			check()
		}
	},
	"plain fast grants": func(t *testing.T, n *Node, check func()) {
		cycle(t, n, "fast/job")
		advanceCounter(t, n, tokenAt(time.Now().Add(tokenSlack))) // it saves the grants that lead there
		name := nameInSlot((slotOf("fast/job")+1)%fastSlots, 0)
		for range 8 {
			for range wire.Block {
				cycle(t, n, name)
			}
			check()
		}
	},
}

// loseBlocks has the holder of a lingering lock forced out again and again, which counts a block each time.
func loseBlocks(t *testing.T, n *Node, name string, check func()) {
	for range 100 {
		h := acquired(t, n, name, Linger(time.Minute))
		require.NoError(t, n.Admin().ForceRelease(soon(t), name, h.Token(), Audit{By: "ops", Reason: "test"}))
		<-h.Done()
		check()
	}
}

func TestTokensStayWithinTheirLead(t *testing.T) {
	for name, use := range tokenUsers {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := openAlone(t, unchanged)
				eventually(t, "the level rises", func() bool { return n.reached(wire.Version) })
				advanceCounter(t, n, tokenAt(time.Now()))
				use(t, n, func() { require.LessOrEqual(t, leadOf(n), tokenLead) })
			})
		})
	}
}

// Each cluster ends with its counter ahead of the clock, and the next one begins at that very moment.
func TestTokensSurviveQuickRecreations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var before fencing.Token
		for range 4 {
			n := openAlone(t, unchanged)
			require.Greater(t, cycle(t, n, "invoice"), before)
			eventually(t, "the level rises", func() bool { return n.reached(wire.Version) })
			advanceCounter(t, n, tokenAt(time.Now()))
			tokenUsers["first blocks of all slots"](t, n, func() {})
			before = counterOf(n)
			require.Greater(t, leadOf(n), tokenSlack)
			require.NoError(t, n.Close())
		}
	})
}

// Slots leave out no token, and the counter is the maximum of their ceilings. Below advanceLevel they reserve by another command.
func TestFastTokensAreContiguous(t *testing.T) {
	for _, level := range []byte{fastLevel, wire.Version} {
		synctest.Test(t, func(t *testing.T) {
			n := openAlone(t, func(o *Options) { o.level = level })
			elapse(time.Minute)
			names := []string{nameInSlot(0, 0), nameInSlot(1, 0)}
			last := []fencing.Token{cycle(t, n, names[0]), cycle(t, n, names[1])}
			for range 3 * minTokenBlock {
				for i, name := range names {
					if last[i]++; cycle(t, n, name) != last[i] {
						t.Fatalf("level %d: %s left out %s", level, name, last[i])
					}
				}
			}
			synctest.Wait()
			require.GreaterOrEqual(t, counterOf(n), last[1])
			require.LessOrEqual(t, counterOf(n), last[1]+entryTokens+2*tokenBlock)
			require.EqualValues(t, level, n.groups[0].level())
		})
	}
}

// The next table numbers its clients from the ceiling on, so clients that never acquire count too.
func TestFastCeilingCoversClients(t *testing.T) {
	inFastSim(t, unchanged, func(x *fastSim) {
		o := x.owned(1)
		g, ahead := o.node.groups[0], uint64(3*tokenBlock)
		var next uint64
		g.fsm.view(func(state lockfsm.View) { next, _ = state.NextClient() })
		enrol := wire.Command{Op: wire.Enrol, TTL: 60_000, Replica: next + ahead, More: &wire.More{Storage: [16]byte{1}}}
		require.NoError(t, g.engine.Propose(x.ctx, o.node.encodeOf(wire.Version, wire.Entry{Commands: []wire.Command{enrol}})))
		require.Equal(t, next+ahead, g.client([16]byte{1}).Replica)
		require.NoError(t, x.hold.Validate(x.ctx))
		synctest.Wait()
		require.Greater(t, counterOf(x.nodes[1]), o.hold.Token()+fencing.Token(ahead))
	})
}

// However far the counter is ahead, a busy name costs no other its hold, and no grant takes long.
func TestTokensAheadOfTheClockCostNoHold(t *testing.T) {
	for _, ahead := range []time.Duration{0, tokenHorizon / 2, tokenHorizon + tokenSlack, time.Hour, tokenJump * time.Microsecond} {
		t.Run(ahead.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := openAlone(t, func(o *Options) { o.ElectionTimeout = minElectionTimeout })
				eventually(t, "the level rises", func() bool { return n.reached(wire.Version) })
				advanceCounter(t, n, tokenAt(time.Now().Add(ahead)))
				beside, busy := acquired(t, n, nameInSlot(0, 0)), nameInSlot(0, 1)
				begun, last := time.Now(), fencing.Token(0)
				const grants = 2 * tokenBlock
				for range grants {
					asked, token := time.Now(), cycle(t, n, busy, Linger(time.Minute))
					if took := time.Since(asked); took > maxTokenWait || token <= last {
						t.Fatalf("token %s after %s took %v", token, last, took)
					}
					last = token
				}
				require.NoError(t, beside.Err())
				require.Less(t, time.Since(begun), grants*tokenTime+tokenHorizon)
			})
		})
	}
}
