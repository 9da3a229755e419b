package quorumlock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/lab"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// Clients have all verbs of the tier through their replicas.
func TestFastTierOfClients(t *testing.T) {
	inSimWithClients(t, func(t *testing.T, _ *sim, l *links, client func() *Node) {
		ctx, a, b := soon(t), client(), client()
		h, err := a.Acquire(ctx, "fast/job", Value("v"))
		require.NoError(t, err)
		var held *HeldError
		_, err = b.TryAcquire(ctx, "fast/job")
		require.ErrorAs(t, err, &held)
		require.Equal(t, "client-1", held.Holders[0].Owner)
		_, err = l.nodes[2].TryAcquire(ctx, "fast/job")
		require.ErrorIs(t, err, ErrHeld)
		info, err := b.Describe(ctx, "fast/job")
		require.NoError(t, err)
		require.Equal(t, "v", info.Holders[0].Value)
		require.True(t, sessions.IsClient(info.Holders[0].Session.Replica))
		for info, err := range b.List(ctx, FastPrefix) {
			require.NoError(t, err)
			require.Equal(t, "fast/job", info.Name)
		}
		next := make(chan fencing.Token)
		for _, n := range []*Node{b, l.nodes[3]} {
			go func() {
				require.NoError(t, n.Do(ctx, "fast/job", func(_ context.Context, token fencing.Token) error {
					next <- token
					return nil
				}))
			}()
			synctest.Wait()
		}
		require.NoError(t, h.Release(ctx))
		first := <-next
		require.Greater(t, first, h.Token())
		require.Greater(t, <-next, first)
		synctest.Wait() // for the last release
		s, err := b.OpenSession(ctx)
		require.NoError(t, err)
		shared, err := s.Acquire(ctx, "fast/pool", Limit(3), Permits(2))
		require.NoError(t, err)
		require.Equal(t, []int{0, 1}, shared.Slots())
		require.NoError(t, s.Close(ctx))
		require.ErrorIs(t, shared.Err(), ErrSessionClosed)
		_, err = a.Acquire(ctx, "fast/pool")
		require.NoError(t, err)
	})
}

// A client's replicas die, or its links do, and the owners of the slots live: it keeps what it holds.
func TestFastHoldsOutliveLinks(t *testing.T) {
	inSimWithClients(t, func(t *testing.T, s *sim, l *links, client func() *Node) {
		ctx, c := soon(t), client()
		h, err := c.Acquire(ctx, "fast/job")
		require.NoError(t, err)
		synctest.Wait()
		owner := slotOwner(l.nodes[1], lab.SlotOf("fast/job"))
		for id := range l.nodes {
			if id == owner {
				continue
			}
			ctx = soon(t)
			l.cut(id)
			elapse(time.Second)
			require.NoError(t, h.Validate(ctx))
			l.way.Reach(owner)
			l.Hold(id, true) // it says and hears nothing any more, and nobody is told
			elapse(2 * DefaultSessionTTL)
			require.NoError(t, h.Err())
			require.NoError(t, h.Validate(ctx))
			l.Hold(id, false)
		}
		require.NoError(t, h.Release(ctx))
	})
}

// The owner of a slot is cut off from the others, and not from a client, whose link it has. The client gives up before anybody else is
// granted its lock.
func TestFastOwnerOfAClientIsCutOff(t *testing.T) {
	inSimWithClients(t, func(t *testing.T, s *sim, l *links, client func() *Node) {
		ctx, c := soon(t), client()
		h, err := c.Acquire(ctx, "fast/job")
		require.NoError(t, err)
		synctest.Wait()
		owner := slotOwner(l.nodes[1], lab.SlotOf("fast/job"))
		l.cut(owner)
		elapse(time.Second)
		require.NoError(t, h.Validate(ctx))
		s.Cut(owner)
		next, err := l.nodes[owner%5+1].Acquire(ctx, "fast/job")
		require.NoError(t, err)
		require.ErrorIs(t, h.Err(), ErrLost)
		require.Greater(t, next.Token(), h.Token())
	})
}

// A lock that is lost with its owner says so, to a replica and to a client. If only the majority is lost, it says that.
func TestFastLossHasItsCause(t *testing.T) {
	inSimWithClients(t, func(t *testing.T, s *sim, l *links, client func() *Node) {
		ctx, c := soon(t), client()
		lost := func(h *Hold) string {
			held, cancel := h.Context(ctx)
			defer cancel()
			<-held.Done()
			for _, err := range []error{ErrLost, ErrSessionExpired, ErrNoQuorum} {
				require.ErrorIs(t, context.Cause(held), err)
			}
			return h.Err().Error()
		}
		owner := slotOrder(l.nodes[1], lab.SlotOf("fast/a"))[0]
		other := owner%5 + 1
		l.cut(other)
		var holds []*Hold
		for i, n := range []*Node{c, l.nodes[other], l.nodes[owner]} {
			h, err := n.Acquire(ctx, "fast/a", Limit(3))
			require.NoError(t, err, i)
			holds = append(holds, h)
		}
		synctest.Wait() // the log has come to all
		require.Equal(t, owner, slotOwner(l.nodes[other], lab.SlotOf("fast/a")))
		s.Cut(owner)
		require.Contains(t, lost(holds[0]), "the replica that granted it was lost")
		require.Contains(t, lost(holds[1]), "the replica that granted it was lost")
		require.Contains(t, lost(holds[2]), "no quorum")
	})
}

// What the server of clients says about them holds for the tier too.
func TestFastTierAsksWhoMay(t *testing.T) {
	inSimWithClients(t, func(t *testing.T, _ *sim, l *links, client func() *Node) {
		ctx := soon(t)
		l.Caller = link.Caller{Name: "payouts", MaxClients: 2, Quotas: []Quota{{Prefix: "fast/few/", Holds: 3}},
			Authorize: func(_ context.Context, verb, name string) error {
				if strings.HasPrefix(name, "fast/secret") {
					return errors.New("not for you")
				}
				return nil
			}}
		l.cut(1)
		a, b := client(), client()
		_, err := a.Acquire(ctx, "fast/secret")
		require.ErrorIs(t, err, ErrDenied)
		_, err = a.Describe(ctx, "fast/secret")
		require.ErrorIs(t, err, ErrDenied)
		for _, err := range a.List(ctx, "fast/secret") {
			require.ErrorIs(t, err, ErrDenied)
		}
		var holds []*Hold
		for i := range 3 {
			h, err := []*Node{a, b}[i%2].Acquire(ctx, fmt.Sprint("fast/few/", i))
			require.NoError(t, err)
			holds = append(holds, h)
		}
		full := func() {
			t.Helper()
			for i, c := range []*Node{a, b} {
				_, err = c.Acquire(ctx, fmt.Sprint("fast/few/other", i))
				require.ErrorIs(t, err, ErrQuota)
			}
		}
		full()
		l.cut(2) // which counts what they have
		for _, h := range holds {
			require.NoError(t, h.Validate(ctx))
		}
		full()
		require.NoError(t, holds[0].Release(ctx))
		_, err = b.Acquire(ctx, "fast/few/more")
		require.NoError(t, err)
		for i := range 30 { // in all slots, and yet they are two clients
			require.NoError(t, a.Do(ctx, fmt.Sprint("fast/", i), func(context.Context, fencing.Token) error { return nil }))
			require.NoError(t, b.Do(ctx, fmt.Sprint("fast/", i), func(context.Context, fencing.Token) error { return nil }))
		}
		require.NoError(t, a.Ready(ctx))
	})
}

// Who may list one tier needs no permission for the other, and who may list both is shown both, page by page too.
func TestListsOfBothTiers(t *testing.T) {
	inSimWithClients(t, func(t *testing.T, _ *sim, l *links, client func() *Node) {
		ctx := soon(t)
		l.Caller = link.Caller{Authorize: func(_ context.Context, verb, name string) error {
			if verb == link.VerbList && !strings.HasPrefix(name, FastPrefix) {
				return errors.New("not for you")
			}
			return nil
		}}
		c, names := client(), []string{"fast/a", "fast/b", "fast/c", "job"}
		for _, name := range names {
			_, err := c.Acquire(ctx, name)
			require.NoError(t, err)
		}
		var seen []string
		for info, err := range c.List(ctx, FastPrefix) {
			require.NoError(t, err)
			seen = append(seen, info.Name)
		}
		require.Equal(t, names[:3], seen)
		for _, prefix := range []string{"", "job", XSlotPrefix + "1"} {
			for _, err := range c.List(ctx, prefix) {
				require.ErrorIs(t, err, ErrDenied, prefix)
			}
		}
		page, err := link.HostSessions(l.nodes[2], &link.Caller{MaxClients: 1000}).Page(ctx, "", "fast/a")
		require.NoError(t, err)
		seen = nil
		for _, info := range page.([]LockInfo) {
			seen = append(seen, info.Name)
		}
		require.Equal(t, names[1:], seen)
	})
}

// Each call of a hosted session goes to another replica, and its lease is no longer than the owner of the slot can promise.
func TestFastTierOfHostedSessions(t *testing.T) {
	inSimWithClients(t, func(t *testing.T, s *sim, l *links, _ func() *Node) {
		ctx, at := soon(t), func(id uint64) link.Hosting { return link.HostSessions(l.nodes[id], &link.Caller{MaxClients: 1000}) }
		id, _, err := at(1).Open(ctx, "worker.py", 10*time.Second)
		require.NoError(t, err)
		other, _, err := at(4).Open(ctx, "other", 10*time.Second)
		require.NoError(t, err)
		g, err := at(2).Acquire(ctx, id, "fast/job", 0, plain)
		require.NoError(t, err)
		require.Positive(t, g.Lease)
		require.Less(t, g.Lease, sessions.Trust(XTTLElections*DefaultElectionTimeout))
		again, err := at(3).Acquire(ctx, id, "fast/job", 0, plain)
		require.NoError(t, err)
		require.Equal(t, g.Token, again.Token)
		_, err = at(5).Acquire(ctx, other, "fast/job", time.Second, plain)
		var held *HeldError
		require.ErrorAs(t, err, &held)
		require.Equal(t, "worker.py", held.Holders[0].Owner)
		_, err = at(5).Acquire(ctx, other, "fast/job", 0, []AcquireOption{Limit(3)})
		require.ErrorIs(t, err, ErrMode)
		waited := make(chan link.Grant)
		go func() {
			g, err := at(4).Acquire(ctx, other, "fast/job", 30*time.Second, plain)
			require.NoError(t, err)
			waited <- g
		}()
		for range 5 {
			_, err = at(3).Acquire(ctx, id, "fast/job", 0, plain) // or it is free after its lease
			require.NoError(t, err)
			elapse(time.Second)
		}
		require.ErrorIs(t, at(4).Release(ctx, id, "fast/job", 1), ErrNotHeld)
		require.NoError(t, at(4).Release(ctx, id, "fast/job", g.Token))
		require.ErrorIs(t, at(5).Release(ctx, id, "fast/job", g.Token), ErrNotHeld)
		next := <-waited
		require.Greater(t, next.Token, g.Token)
		require.Greater(t, next.Lease, 4*time.Second, "it counts from before the wait")
		require.NoError(t, at(1).Close(ctx, other))
		_, err = at(2).Acquire(ctx, id, "fast/job", 0, plain)
		require.NoError(t, err)
		_, err = at(2).KeepAlive(ctx, other) // from then on, this replica has seen the end of the session
		require.ErrorIs(t, err, ErrSessionExpired)
		_, err = at(2).Acquire(ctx, other, "fast/job", 0, plain)
		require.ErrorIs(t, err, ErrSessionExpired)

		few := link.HostSessions(l.nodes[3], &link.Caller{Name: "payouts", MaxClients: 1000, Quotas: []Quota{{Prefix: "fast/few/", Holds: 3}}})
		guest, _, err := few.Open(ctx, "guest", 10*time.Second)
		require.NoError(t, err)
		got := 0
		for i := 0; err == nil; i++ {
			if _, err = few.Acquire(ctx, guest, fmt.Sprint("fast/few/", i), 0, plain); err == nil {
				got++
			}
		}
		require.ErrorIs(t, err, ErrQuota)
		require.GreaterOrEqual(t, got, 3)
		require.LessOrEqual(t, got, 3*XFastSlots)

		// The owner is cut off from the others. The caller stops before anybody else is granted the lock.
		long, _, err := at(1).Open(ctx, "long", 20*time.Second)
		require.NoError(t, err)
		synctest.Wait()
		owner := slotOwner(l.nodes[1], lab.SlotOf("fast/long"))
		if owner == 0 {
			owner = slotOrder(l.nodes[1], lab.SlotOf("fast/long"))[0]
		}
		asked := time.Now()
		g, err = at(owner).Acquire(ctx, long, "fast/long", 0, plain)
		require.NoError(t, err)
		s.Cut(owner)
		next, err = at(owner%5+1).Acquire(soon(t), id, "fast/long", 50*time.Second, plain)
		require.NoError(t, err)
		require.Greater(t, next.Token, g.Token)
		require.Greater(t, time.Since(asked), g.Lease)
	})
}

// A client asks a slot for names of others, and for what no slot has. It is not listened to.
func TestClientsKeepToTheirSlot(t *testing.T) {
	inSimWithClients(t, func(t *testing.T, _ *sim, l *links, client func() *Node) {
		ctx, c := soon(t), client()
		h, err := c.Acquire(ctx, "fast/job")
		require.NoError(t, err)
		other := "fast/other"
		for lab.SlotOf(other) == lab.SlotOf("fast/job") {
			other += "s"
		}
		own, slot := h.Session().ID(), lab.SlotOf("fast/job")
		for what, command := range map[string]wire.Command{
			"a strict name":   {Op: wire.Acquire, Name: "job"},
			"another slot":    {Op: wire.Acquire, Name: other},
			"several names":   {Op: wire.Take, More: &wire.More{Names: []string{"fast/job", "fast/job2"}}},
			"a scheduled job": {Op: wire.Claim, Name: "fast/job", More: &wire.More{Call: 1}},
		} {
			command.Session, command.Hold, command.Mode = own.Seq, 1000, uint8(queue.Exclusive)
			require.NoError(t, h.Validate(ctx)) // over the last link
			synctest.Wait()
			var batch uint64
			XSlotAt(l.nodes[slotOwner(l.nodes[1], slot)], slot).View(func(state lockfsm.View) {
				batch = state.Registry().Process(own.Replica, own.Epoch).Batch + 1
			})
			l.mu.Lock()
			end := l.last
			l.mu.Unlock()
			require.NoError(t, end.Send(XGroupFrame(XFrameEntry, 0, wire.AppendEntry(nil, &wire.Entry{Replica: own.Replica, Epoch: own.Epoch, Batch: batch, Commands: []wire.Command{command}}))))
			eventually(t, "it needs another link after "+what, func() bool {
				l.mu.Lock()
				defer l.mu.Unlock()
				return l.last != end
			})
		}
		for info, err := range c.List(ctx, "") {
			require.NoError(t, err)
			require.Contains(t, []string{"fast/job", XSlotName(lab.SlotOf("fast/job"))}, info.Name)
		}
		require.NoError(t, h.Release(ctx))
	})
}

// Slots of different groups may reserve the same tokens. ForceClose ends the session that it names all the same, and no other.
func TestForceCloseAmongSlotsOfSeveralGroups(t *testing.T) {
	inSimWithClientsOf(t, 3, func(t *testing.T, _ *sim, l *links, _ func() *Node) {
		ctx := soon(t)
		holds := make(map[int]*Hold) // by slot
		for i := 0; len(holds) < XFastSlots; i++ {
			if name := fmt.Sprint("fast/", i); holds[lab.SlotOf(name)] == nil {
				h, err := l.nodes[1].Acquire(ctx, name)
				require.NoError(t, err)
				holds[lab.SlotOf(name)] = h
			}
		}
		for slot := XFastSlots - 1; slot >= 0; slot-- {
			require.NoError(t, l.nodes[2].Admin().ForceClose(ctx, holds[slot].Session().ID(), Audit{By: "anna", Reason: "test"}))
			synctest.Wait()
			for other := range slot {
				require.NoError(t, holds[other].Err(), "a session of slot %d was to end, and none of slot %d", slot, other)
			}
			require.ErrorIs(t, holds[slot].Err(), ErrRevoked)
		}
	})
}
