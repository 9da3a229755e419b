package peer

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// A replica that was removed is refused whoever dials, across restarts, by those who
// only heard of it, and under any storage; a connection that it has ends, and tells it.
func TestRemoved(t *testing.T) {
	path := filepath.Join(t.TempDir(), "peers.json")
	store, err := CreateStore(path)
	require.NoError(t, err)
	a := setup{id: Identity{Replica: 1}, book: store}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	c := setup{id: Identity{Replica: 3}}.start(t)
	conn, err := b.dial(t, 1, a)
	require.NoError(t, err)
	require.NoError(t, conn.Send(kindTest, []byte("while it may")))
	require.Equal(t, "2:while it may", receive(t, a.got))

	require.NoError(t, a.book.Remove(2))
	a.Evict(map[uint64]string{2: b.addr})
	told := receive(t, b.refused)
	require.Equal(t, CodeRemoved, told.Code)
	require.EqualValues(t, 1, told.By)
	late := time.After(enough)
	for conn.Send(kindTest, []byte("no more")) == nil {
		select {
		case <-late:
			t.Fatal("its connection goes on")
		case <-time.After(time.Millisecond):
		}
	}
	require.Empty(t, a.got)

	_, err = c.dial(t, 1, a) // hears of it
	require.NoError(t, err)
	require.True(t, c.book.Removed(2))
	require.NoError(t, a.Close())
	store, err = OpenStore(path)
	require.NoError(t, err)
	a = setup{id: Identity{Replica: 1, Epoch: 1}, book: store}.start(t)
	anew := setup{id: Identity{Replica: 2, DiskID: DiskID{99}}}.start(t)
	for _, removed := range []*node{b, anew} {
		for id, by := range map[uint64]*node{1: a, 3: c} {
			var r *Rejection
			_, err = removed.dial(t, id, by)
			require.ErrorAs(t, err, &r)
			require.Equal(t, CodeRemoved, r.Code)
			_, err = by.dial(t, 2, removed)
			require.ErrorAs(t, err, &r)
			require.Equal(t, CodeRemoved, r.Code)
		}
	}
	require.NoError(t, a.book.AddAddress(t.Context(), 2, "anywhere:1", time.Now()))
	require.Empty(t, a.book.Address(2), "it stays removed")
}

// Who hears from another that a replica was removed ends the connections that it has with
// it, those that the removed one made and its own, as who saw to the removal does.
func TestRemovedByHearsay(t *testing.T) {
	a := setup{id: Identity{Replica: 1}}.start(t)
	removed := setup{id: Identity{Replica: 2}}.start(t)
	c := setup{id: Identity{Replica: 3}}.start(t)
	from, err := removed.dial(t, 3, c)
	require.NoError(t, err)
	to, err := c.dial(t, 2, removed)
	require.NoError(t, err)
	for _, conn := range []*Conn{from, to} {
		require.NoError(t, conn.Send(kindTest, []byte("while it may")))
	}
	require.Equal(t, "2:while it may", receive(t, c.got))
	require.Equal(t, "3:while it may", receive(t, removed.got))

	require.NoError(t, a.book.Remove(2))
	kept, err := a.dial(t, 3, c)
	require.NoError(t, err)
	require.True(t, c.book.Removed(2))
	late := time.After(enough)
	for _, conn := range []*Conn{from, to} {
		for conn.Send(kindTest, []byte("no more")) == nil {
			select {
			case <-late:
				t.Fatal("its connection goes on")
			case <-time.After(time.Millisecond):
			}
		}
	}
	require.NoError(t, kept.Send(kindTest, []byte("a word of others")))
	for receive(t, c.got) != "1:a word of others" { // what was sent before the end may come first
	}
}

// Where a replica was said to be travels with each greeting, until it says so itself;
// what it said last stands, whoever tells it.
func TestIntroduced(t *testing.T) {
	a := setup{id: Identity{Replica: 1}}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	c := setup{id: Identity{Replica: 3}}.start(t)
	now := time.Now()
	require.NoError(t, a.book.AddAddress(t.Context(), 4, "wrong:1", now))
	_, err := b.dial(t, 1, a)
	require.NoError(t, err)
	require.Equal(t, "wrong:1", b.book.Address(4))
	require.NoError(t, a.book.AddAddress(t.Context(), 4, "right:1", now.Add(-time.Hour)), "by a clock that is behind")
	require.Equal(t, "right:1", a.book.Address(4))
	require.False(t, a.book.EverConnected(4))
	_, err = b.dial(t, 1, a)
	require.NoError(t, err)
	require.Equal(t, "right:1", b.book.Address(4))
	store, err := OpenStore(b.book.path)
	require.NoError(t, err)
	require.Equal(t, "right:1", store.Address(4), "it is on disk")

	first := setup{id: Identity{Replica: 4, Epoch: 1, Zone: "z1", NoVote: true}}.start(t)
	_, err = first.dial(t, 2, b)
	require.NoError(t, err)
	require.NoError(t, first.Close())
	_, err = b.dial(t, 3, c)
	require.NoError(t, err)
	require.Equal(t, first.addr, c.book.Address(4))
	require.Equal(t, "z1", c.book.Zone(4))
	require.False(t, c.book.WantsVote(4))
	require.True(t, c.book.EverConnected(4))

	moved := setup{id: Identity{Replica: 4, Epoch: 2}}.start(t)
	_, err = moved.dial(t, 1, a)
	require.NoError(t, err)
	_, err = c.dial(t, 1, a) // each tells the other
	require.NoError(t, err)
	for _, n := range []*node{a, c} {
		require.Equal(t, moved.addr, n.book.Address(4))
		require.True(t, n.book.WantsVote(4))
	}
	require.NoError(t, c.book.AddAddress(t.Context(), 4, "over its head:1", time.Now()))
	require.Equal(t, moved.addr, c.book.Address(4))
}

// Where a replica is that nobody finds is told to all, until it says itself where it is, be
// it in the life in which it was lost.
func TestRelocated(t *testing.T) {
	a := setup{id: Identity{Replica: 1}}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	moves := setup{id: Identity{Replica: 4, Epoch: 3, Zone: "z"}}.start(t)
	meet := func(from *node, id uint64, to *node) {
		t.Helper()
		_, err := from.dial(t, id, to)
		require.NoError(t, err)
	}
	meet(moves, 1, a)
	meet(b, 1, a)
	for i, at := range []string{"wrong:1", "right:1"} {
		require.NoError(t, a.book.OverrideAddress(t.Context(), 4, at, time.Now().Add(-time.Duration(i)*time.Hour)), "by a clock that is set back")
		meet(b, 1, a)
		for _, n := range []*node{a, b} {
			require.Equal(t, at, n.book.Address(4))
			require.Equal(t, "z", n.book.Zone(4))
			require.True(t, n.book.EverConnected(4))
		}
	}
	store, err := OpenStore(b.book.path)
	require.NoError(t, err)
	require.Equal(t, b.book.records, store.records, "it is on disk")

	meet(moves, 1, a) // it was there all the time
	meet(b, 1, a)
	for _, n := range []*node{a, b} {
		require.Equal(t, moves.addr, n.book.Address(4), "what others said is overruled wherever it was told")
	}
	stays := b.book.records[4].advertisement
	meet(moves, 2, b)
	require.Equal(t, stays, b.book.records[4].advertisement, "and not written again for nothing")
	require.NoError(t, moves.Close())
	later := setup{id: Identity{Replica: 4, Epoch: 4}}.start(t)
	meet(later, 2, b)
	meet(b, 1, a)
	require.Equal(t, later.addr, a.book.Address(4))
	require.NoError(t, a.book.Remove(4))
	require.NoError(t, a.book.OverrideAddress(t.Context(), 4, "anywhere:1", time.Now()))
	require.Empty(t, a.book.Address(4), "it stays removed")
}

// Those whom one replica knows, another that meets it meets too.
func TestMeetsThoseItHearsOf(t *testing.T) {
	a := setup{id: Identity{Replica: 1, Epoch: 1}}.start(t)
	b := setup{id: Identity{Replica: 2, Epoch: 1}}.start(t)
	joins := setup{id: Identity{Replica: 3, Epoch: 1}}.start(t)
	_, err := a.dial(t, 2, b)
	require.NoError(t, err)
	joins.Announce(nil, bookRoute{joins.book})
	_, err = a.dial(t, 3, joins)
	require.NoError(t, err)
	late := time.After(enough)
	for !b.book.EverConnected(3) {
		select {
		case <-late:
			t.Fatal("they never met")
		case <-time.After(time.Millisecond):
		}
	}
}

type bookRoute struct{ *Store }

func (bookRoute) Failed(uint64, string) {}

// A replica that was heard by one is known to live by those who greet that one.
func TestHeardOf(t *testing.T) {
	a := setup{id: Identity{Replica: 1}}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	c := setup{id: Identity{Replica: 3}}.start(t)
	require.Negative(t, c.SinceContact(2))
	conn, err := b.dial(t, 1, a)
	require.NoError(t, err)
	greeted := time.Now()
	_, err = c.dial(t, 1, a)
	require.NoError(t, err)
	require.LessOrEqual(t, c.SinceContact(2), time.Since(greeted)+time.Minute)
	require.GreaterOrEqual(t, c.SinceContact(2), time.Duration(0))

	before := a.SinceContact(2)
	require.NoError(t, conn.Send(kindTest, []byte("x")))
	receive(t, a.got)
	require.Less(t, a.SinceContact(2), before+time.Since(greeted))
	sent := time.Now()
	require.NoError(t, conn.Send(kindTest, []byte("y")))
	receive(t, a.got)
	require.LessOrEqual(t, a.SinceContact(2), time.Since(sent), "each message counts")
}

// The longest greeting fits.
func TestGreetingLengths(t *testing.T) {
	h := hello{Identity: Identity{Cluster: "c", Replica: 1, DiskID: DiskID{1}, Address: "a:1"}, to: 2}
	store, err := CreateStore(filepath.Join(t.TempDir(), "peers.json"))
	require.NoError(t, err)
	require.NoError(t, store.updateLocked(store.save, func(records map[uint64]peerState, removed map[uint64]bool) {
		for id := uint64(2); len(records) < maxPeers; id++ {
			records[id] = peerState{diskID: DiskID{1}, advertisement: advertisement{address: fmt.Sprintf("%0250d:1", id), zone: fmt.Sprintf("%064d", id)}}
		}
		for id := range uint64(1000) {
			removed[10_000+id] = true
		}
	}))
	bindings := make(map[uint64]DiskID)
	for id := range uint64(2 * maxPeers) {
		bindings[id+1] = DiskID{1}
	}
	_, err = store.Bind(1, bindings)
	require.NoError(t, err)
	h.Groups, h.Cluster, h.Address = 3, string(make([]byte, maxClusterNameLen)), string(make([]byte, maxAddressLen))
	for id := range uint64(maxMemberIDs) {
		h.Members = append(h.Members, math.MaxUint64-id)
	}
	store.fillHello(&h, func(uint64) time.Duration { return -1 })
	raw := h.encode()
	require.Less(t, len(raw), maxHandshakeFrame)
	got, _, err := decodeHello(raw)
	require.NoError(t, err)
	require.Equal(t, h, got)
	require.Len(t, got.peerDisks, maxPeers)
	// More initial members are told in part, and a refusal that names two long lists can be read.
	h.Members = append(h.Members, 1)
	got, _, err = decodeHello(h.encode())
	require.NoError(t, err)
	require.Equal(t, h.Members[:maxMemberIDs], got.Members)
	r := Rejection{Code: CodeBootstrapMismatch, By: 1, Text: h.describeMembersMismatch(&Identity{Replica: 2, Members: h.Members[1:]}), Members: h.Members}
	require.Greater(t, len(r.Text), maxRejectionTextLen)
	back, err := decodeRejection(r.encode())
	require.NoError(t, err)
	require.Equal(t, r.Text[:maxRejectionTextLen], back.Text)
	require.Len(t, got.bindings, maxPeers)
}

// There is never more on record than a greeting may tell.
func TestBookIsFull(t *testing.T) {
	store, err := CreateStore(filepath.Join(t.TempDir(), "peers.json"))
	require.NoError(t, err)
	require.NoError(t, store.updateLocked(store.save, func(records map[uint64]peerState, _ map[uint64]bool) {
		for id := range uint64(maxPeers) {
			records[id+2] = peerState{diskID: DiskID{1}, epoch: 1}
		}
	}))
	require.NoError(t, store.AddAddress(t.Context(), 2, "known:1", time.Now()))
	require.ErrorIs(t, store.AddAddress(t.Context(), 999, "one:1", time.Now()), ErrFull)
	require.NoError(t, store.Remove(2))
	require.NoError(t, store.AddAddress(t.Context(), 999, "one:1", time.Now()))
	_, _, _, err = store.admit(t.Context(), 1, &hello{Identity: Identity{Replica: 999, DiskID: DiskID{2}, Epoch: 1}})
	require.NoError(t, err)
	var h hello
	h.Replica, h.DiskID = 1, DiskID{3}
	store.fillHello(&h, func(uint64) time.Duration { return -1 })
	_, _, err = decodeHello(h.encode())
	require.NoError(t, err)
}

// Gossip about the bound disk closes all connections of its ID, even the one that evicts another disk.
func TestEvictSurvivesADisconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := simnet.New(simnet.Config{})
		var a *node
		disconnect := sync.OnceValue(func() error {
			a.Disconnect(map[uint64]string{2: ""})
			return nil
		})
		a = setup{host: network.NewHost("a"), id: Identity{Replica: 1}, show: func(context.Context) error { return disconnect() }}.start(t)
		b := setup{host: network.NewHost("b"), id: Identity{Replica: 2}}.start(t)
		_, err := a.book.Bind(1, map[uint64]DiskID{1: {1}, 2: {99}})
		require.NoError(t, err)

		a.Evict(map[uint64]string{2: b.addr})
		require.Equal(t, CodeWrongOrStaleDisk, receive(t, b.refused).Code)
	})
}
