package client_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/client"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/sessions"
)

// Who may list one prefix does not see all sessions by naming that prefix.
func TestPrefixOpensNothingElse(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		l.Caller = link.Caller{Authorize: func(_ context.Context, verb, name string) error {
			if verb == link.VerbList && name != "mine/" && name != quorumlock.FastPrefix {
				return errors.New("not for you")
			}
			return nil
		}}
		strict, fast := simtest.Forge(l, t), simtest.Forge(l, t, protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{}))
		for _, what := range []string{protocol.QuerySessions, protocol.QueryClients, protocol.QueryMembers} {
			for _, prefix := range []string{"mine/", quorumlock.FastPrefix} {
				a := strict.Ask(protocol.Query{Kind: what, Prefix: prefix})
				require.ErrorIs(t, (*protocol.Response).Err(&a), quorumlock.ErrDenied, "%s: %s", what, a.Body)
			}
			a := fast.Ask(protocol.Query{Kind: what, Prefix: quorumlock.FastPrefix})
			require.NoError(t, a.Rejection.Err())
			require.Equal(t, what != protocol.QuerySessions, a.Unsupported, "a slot has sessions, but only a replica lists %s", what)
		}
		a := strict.Ask(protocol.Query{Kind: protocol.QueryJobs, Prefix: "mine/"})
		require.NoError(t, (*protocol.Response).Err(&a))
	})
}

// A group grants a client no name that is granted elsewhere, and no slot.
func TestClientsKeepToTheirGroup(t *testing.T) {
	for name, group := range map[string]int{"job": 1 - shard.GroupOf("job", 2), "fast/job": shard.GroupOf("fast/job", 2), shard.SlotName(0): shard.GroupOf(shard.SlotName(0), 2)} {
		t.Run(name, func(t *testing.T) {
			simtest.RunWithClientsOf(t, 2, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, client func() *quorumlock.Node) {
				if name != shard.SlotName(0) {
					_, err := client().Acquire(simtest.Soon(t), name)
					require.NoError(t, err)
				}
				simtest.Forge(l, t).Say(group, simtest.ForgedOpen, simtest.ForgedAcquire(1, name))
				granted := false
				probe.View(l.Nodes[1], group, func(state lockfsm.View) { granted = state.Queue(name) != nil })
				require.False(t, granted)
			})
		})
	}
}

// A time that JSON cannot say does not keep others from reading.
func TestTimeOfAClientSpoilsNoRead(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		for _, at := range []int64{1 << 50, -1 << 50} {
			f := simtest.Forge(l, t)
			f.Entry.At = at
			f.Say(0, simtest.ForgedOpen, simtest.ForgedAcquire(1, "job"))
			for _, what := range []string{protocol.QuerySessions, protocol.QueryLock, protocol.QueryLocks} {
				require.False(t, simtest.Forge(l, t).Ask(protocol.Query{Kind: what, Name: "job"}).ServerFailed, what)
			}
		}
	})
}

// The calls of a hosted session may come from several hosts, as they do through several proxies.
func TestHostedSessionIsOneInASlot(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		ctx, from := simtest.Soon(t), func(host string) simtest.Caller {
			return simtest.ServiceCaller(l.Nodes[1], &link.Caller{Host: host, MaxClients: 10})
		}
		id, _, err := from("a").Open(ctx, "worker.py", 10*time.Second)
		require.NoError(t, err)
		g, err := from("a").Acquire(ctx, id, "fast/job", 0, simtest.Plain)
		require.NoError(t, err)
		again, err := from("b").Acquire(ctx, id, "fast/job", 0, simtest.Plain)
		require.NoError(t, err)
		require.Equal(t, g.Token, again.Token)
		require.NoError(t, from("c").Release(ctx, id, "fast/job", g.Token))
	})
}

// A slot shows a session when the renewal that came with its opening is too old to count. Nobody relies on it without end.
func TestSessionInASlotNeedsARenewal(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		var cut atomic.Bool
		o, slot := quorumlock.Options{SessionTTL: 20 * time.Minute}, shard.SlotOf("fast/job")
		_, err := l.Nodes[1].Acquire(simtest.Soon(t), "fast/job") // so the slot stays
		require.NoError(t, err)
		synctest.Wait()
		owner := simtest.SlotOwner(l.Nodes[1], slot)
		parent, err := simtest.OpenClient(simtest.Soon(t), o, l.Dial)
		require.NoError(t, err)
		defer parent.Close()
		c, err := openSlotOver(parent, slot, func(ctx context.Context) (link.Stream, error) {
			if cut.Load() {
				return nil, quorumlock.ErrNoQuorum
			}
			s, err := probe.Host(l.Nodes[owner%5+1]).Connect(ctx, owner)
			if err != nil {
				return nil, err
			}
			return &breaking{s, &cut}, s.Send(protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{Slot: slot}))
		})
		require.NoError(t, err)
		defer c.Close()
		opened := make(chan error, 1)
		go func() {
			_, err := c.OpenSession(t.Context())
			opened <- err
		}()
		simtest.Elapse(5 * time.Minute)
		require.Empty(t, opened)
		require.True(t, cut.Swap(false))
		require.ErrorIs(t, <-opened, quorumlock.ErrSessionExpired)
	})
}

// A breaking link loses renewals that come alone, and says nothing more once it has passed a batch on.
type breaking struct {
	link.Stream
	cut *atomic.Bool
}

func (b *breaking) Send(frame []byte) error {
	if e := new(wire.Entry); frame[0] == protocol.FrameEntry && wire.DecodeEntry(frame[2:], e) == nil {
		if e.Batch == 0 {
			return nil
		}
		b.cut.Store(true)
	}
	return b.Stream.Send(frame)
}

func (b *breaking) Receive() ([]byte, error) {
	frame, err := b.Stream.Receive()
	if b.cut.Load() {
		return nil, quorumlock.ErrClosed
	}
	return frame, err
}

// A hold or a wait counts until it ends, whatever else is said under its number.
func TestForgedEndFreesNoQuota(t *testing.T) {
	for what, forged := range map[string]wire.Command{
		"release of another lock": {Op: wire.Release, Session: 1, RequestSeq: 1, NameHash: lockfsm.Hash("other")},
		"repeated number":         simtest.ForgedAcquire(1, "few/1"),
	} {
		t.Run(what, func(t *testing.T) {
			for _, taken := range []string{"other", "few/1"} {
				simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
					l.Caller = link.Caller{Quotas: []quorumlock.Quota{{Prefix: "few/", Holds: 1}}}
					simtest.Acquired(t, l.Nodes[1], taken)
					f, first := simtest.Forge(l, t), simtest.ForgedAcquire(1, "few/1")
					first.Wait, first.MaxWaiters = true, 10
					f.Say(0, simtest.ForgedOpen, first)
					f.Say(0, forged)
					f.Say(0, simtest.ForgedAcquire(2, "few/2"))
					_, err := l.Nodes[1].TryAcquire(simtest.Soon(t), "few/2")
					require.NoError(t, err)
				})
			}
		})
	}
}

// A number that was counted for one name lets no other name pass.
func TestCountedNumberKeepsItsName(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		l.Caller = link.Caller{Quotas: []quorumlock.Quota{{Prefix: "few/", Holds: 1}}}
		f := simtest.Forge(l, t)
		f.Say(0, simtest.ForgedOpen, simtest.ForgedAcquire(1, "few/1"))
		f.Entry.Batch = 2 // after a gap, a batch is counted and not applied
		f.Say(0, simtest.ForgedAcquire(2, "other"))
		f.Entry.Batch = 1
		f.Say(0, simtest.ForgedAcquire(2, "few/2"))
		_, err := l.Nodes[1].TryAcquire(simtest.Soon(t), "few/2")
		require.NoError(t, err)
		f.Say(0, simtest.ForgedAcquire(2, "other")) // the same request may come again
		_, err = l.Nodes[1].TryAcquire(simtest.Soon(t), "other")
		require.ErrorAs(t, err, new(*quorumlock.HeldError))
	})
}

// openSlotOver opens a client of a slot for a node, as the fast tier does, over links of the test's own.
func openSlotOver(n *quorumlock.Node, slot int, dial link.Dial) (*session.Manager, error) {
	m := probe.Parts(n).Manager
	c := client.NewSlotClient(client.SlotConfig{Slot: slot, Parent: m, Timer: client.NewSlotTimer(m.Env), Route: client.SlotRoute{Dial: dial},
		Host: func() (sessions.ID, bool) { return sessions.ID{}, false }})
	err := c.Connect()
	if err != nil {
		return nil, err
	}
	return c.Manager.Manager, nil
}
