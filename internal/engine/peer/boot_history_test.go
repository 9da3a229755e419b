package peer

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// born returns the identity of replica 1 at a start, after those of which the lives are given
// from epoch 1 on.
func born(lives ...uint64) Identity {
	i := Identity{Replica: 1, Epoch: uint64(len(lives)), Incarnation: lives[len(lives)-1]}
	for n, life := range lives {
		i.History = i.History.Next(Boot{uint64(n + 1), life})
	}
	return i
}

// copyRefused expects that a node is refused as a copy, and nothing else, whoever dials.
func copyRefused(t *testing.T, by, back *node) {
	t.Helper()
	var r *Rejection
	_, err := back.dial(t, by.cfg.Self.Replica, by)
	require.ErrorAs(t, err, &r)
	require.Equal(t, CodeWrongOrStaleDisk, r.Code)
	require.ErrorContains(t, err, "old copy")
	require.Equal(t, r, receive(t, back.refused))
	_, err = by.dial(t, back.cfg.Self.Replica, back)
	require.ErrorAs(t, err, &r)
	require.Equal(t, CodeWrongOrStaleDisk, r.Code)
	require.Equal(t, CodeWrongOrStaleDisk, receive(t, back.refused).Code)
	require.Empty(t, by.refused, "it is the copy that is refused, and not who refuses it")
}

// An old copy of a directory has forgotten as much as a wiped one. It is refused at each
// of its starts, however many there are, and what it copied is not.
func TestRolledBack(t *testing.T) {
	path := filepath.Join(testenv.MemoryDir(t), "peers.json")
	store, err := CreateStore(path)
	require.NoError(t, err)
	peer := setup{id: Identity{Replica: 2}, book: store}.start(t)
	now := setup{id: born(11, 22, 33, 44, 55)}.start(t)
	for range 2 {
		_, err := now.dial(t, 2, peer)
		require.NoError(t, err)
	}
	copies := map[string][]uint64{"far back": {11}, "two starts back": {11, 22, 33}, "the last start": {11, 22, 33, 44}}
	for start := range uint64(7) {
		for name, lives := range copies {
			copies[name] = append(lives, 100+start)
			copyRefused(t, peer, setup{id: born(copies[name]...)}.start(t))
		}
		require.NoError(t, peer.Close())
		store, err = OpenStore(path)
		require.NoError(t, err)
		peer = setup{id: Identity{Replica: 2}, book: store}.start(t)
	}
	_, err = now.dial(t, 2, peer)
	require.NoError(t, err, "the original is none the worse")
	require.NoError(t, now.Close())
	next := setup{id: born(11, 22, 33, 44, 55, 66)}.start(t)
	_, err = peer.dial(t, 1, next)
	require.NoError(t, err)
	copyRefused(t, peer, setup{id: born(11, 22, 33, 44, 55, 67)}.start(t))
}

// Versions that name no former starts are judged by the number of the start, as they judged
// each other. They say nothing of a copy that this version runs.
func TestRolledBackFormerVersion(t *testing.T) {
	former := func(epoch, life uint64) Identity { return Identity{Replica: 1, Epoch: epoch, Incarnation: life} }
	upgraded := func(since Boot, lives ...uint64) Identity {
		i := Identity{Replica: 1, History: LegacyHistory(since)}
		for n, life := range lives {
			i.Epoch, i.Incarnation = since.Epoch+uint64(n)+1, life
			i.History = i.History.Next(i.boot())
		}
		return i
	}
	for _, tt := range []struct {
		name     string
		seen     Identity
		comes    Identity
		accepted bool
	}{
		{"two of the former version", former(5, 55), former(6, 66), true},
		{"a number that is past", former(5, 55), former(4, 44), false},
		{"the same number", former(5, 55), former(5, 56), false},
		{"upgraded since", former(5, 55), upgraded(Boot{5, 55}, 66), true},
		{"upgraded after starts that were not seen", former(3, 33), upgraded(Boot{5, 55}, 66), true},
		{"a copy of before, upgraded", former(5, 55), upgraded(Boot{3, 33}, 41, 51, 61, 71), false},
		{"a copy of the last start, upgraded", former(5, 55), upgraded(Boot{4, 44}, 51, 61), false},
		{"back to the former version", upgraded(Boot{5, 55}, 66), former(7, 77), true},
		{"and upgraded again", former(7, 77), upgraded(Boot{8, 88}, 99), true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			peer := setup{id: Identity{Replica: 2}}.start(t)
			seen := setup{id: tt.seen}.start(t)
			_, err := seen.dial(t, 2, peer)
			require.NoError(t, err)
			require.NoError(t, seen.Close())
			comes := setup{id: tt.comes}.start(t)
			if !tt.accepted {
				copyRefused(t, peer, comes)
				return
			}
			_, err = comes.dial(t, 2, peer)
			require.NoError(t, err)
		})
	}
}

// Who never met a start knows of it from one that did, at once: a copy is cut off with
// which it was talking.
func TestRolledBackHearsay(t *testing.T) {
	path := filepath.Join(testenv.MemoryDir(t), "peers.json")
	store, err := CreateStore(path)
	require.NoError(t, err)
	saw := setup{id: Identity{Replica: 2}}.start(t)
	missed := setup{id: Identity{Replica: 3}, book: store}.start(t)
	first := setup{id: born(11)}.start(t)
	_, err = first.dial(t, 3, missed)
	require.NoError(t, err)
	require.NoError(t, first.Close())
	now := setup{id: born(11, 22)}.start(t)
	_, err = now.dial(t, 2, saw)
	require.NoError(t, err)

	back := setup{id: born(11, 91, 92, 93)}.start(t)
	from, err := back.dial(t, 3, missed)
	require.NoError(t, err, "nobody that it can reach has heard of the second start")
	to, err := missed.dial(t, 1, back)
	require.NoError(t, err)
	for _, c := range []*Conn{from, to} {
		require.NoError(t, c.Send(kindTest, []byte("before")))
	}
	require.Equal(t, "1:before", receive(t, missed.got))
	require.Equal(t, "3:before", receive(t, back.got))

	_, err = missed.dial(t, 2, saw)
	require.NoError(t, err)
	for _, c := range []*Conn{from, to} {
		untilCut(t, c, "after")
	}
	copyRefused(t, missed, back)
	require.NoError(t, missed.Close())
	store, err = OpenStore(path)
	require.NoError(t, err)
	missed = setup{id: Identity{Replica: 3}, book: store}.start(t)
	copyRefused(t, missed, setup{id: born(11, 91, 92, 93, 94)}.start(t))
	require.NotContains(t, fmt.Sprint(drain(missed.got)), "after")

	// With both branches on record nobody can come back: each has forgotten what the other said.
	copyRefused(t, missed, setup{id: born(11, 22, 33)}.start(t))
}

// untilCut waits for the end of a connection.
func untilCut(t *testing.T, c *Conn, message string) {
	t.Helper()
	late := time.After(enough)
	for c.Send(kindTest, []byte(message)) == nil {
		select {
		case <-late:
			t.Fatal("its connection goes on")
		case <-time.After(time.Millisecond):
		}
	}
}

func drain(c <-chan string) (all []string) {
	for len(c) > 0 {
		all = append(all, <-c)
	}
	return all
}

// A start that others tell of and that the replica has gone through says nothing, in
// whatever order it is heard.
func TestOldHearsayIsNoReproach(t *testing.T) {
	stale := setup{id: Identity{Replica: 2}}.start(t)
	fresh := setup{id: Identity{Replica: 3}}.start(t)
	first := setup{id: born(11)}.start(t)
	_, err := first.dial(t, 2, stale)
	require.NoError(t, err)
	require.NoError(t, first.Close())
	now := setup{id: born(11, 22, 33)}.start(t)
	_, err = stale.dial(t, 3, fresh)
	require.NoError(t, err)
	c, err := now.dial(t, 3, fresh)
	require.NoError(t, err)
	_, err = stale.dial(t, 3, fresh)
	require.NoError(t, err)
	require.NoError(t, c.Send(kindTest, []byte("still here")))
	require.Equal(t, "1:still here", receive(t, fresh.got))
	_, err = now.dial(t, 2, stale)
	require.NoError(t, err)
}

// The next start ends the connections of a former one that answers no more, as one on a
// machine that lost its power.
func TestNextStartEndsTheFormer(t *testing.T) {
	var hung atomic.Value // the address at which nothing answers
	hung.Store("")
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		if addr == hung.Load() {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	peer := setup{id: Identity{Replica: 2, ElectionTimeout: 100 * time.Millisecond}, dial: dial}.start(t)
	old := setup{id: born(11)}.start(t)
	from, err := old.dial(t, 2, peer)
	require.NoError(t, err)
	to, err := peer.dial(t, 1, old)
	require.NoError(t, err)
	next := setup{id: born(11, 22)}.start(t)
	hung.Store(old.addr)
	kept, err := peer.dial(t, 1, next)
	require.NoError(t, err)
	for _, c := range []*Conn{from, to} {
		untilCut(t, c, "of before")
	}
	require.NoError(t, kept.Send(kindTest, []byte("of now")))
	require.Equal(t, "2:of now", receive(t, next.got))
	require.NotContains(t, drain(old.got), "2:of now")
	hung.Store("")
	copyRefused(t, peer, old)
}

// The list is bounded. Of what was dropped nobody can tell whether it was there: that
// refuses, and isolates nobody.
func TestTooManyStarts(t *testing.T) {
	said, logger := newWarnings()
	away := setup{id: Identity{Replica: 2}, logger: logger}.start(t)
	old := setup{id: born(1, 2)}.start(t)
	_, err := old.dial(t, 2, away)
	require.NoError(t, err)
	require.NoError(t, old.Close())
	present := setup{id: Identity{Replica: 3}}.start(t)
	lives := make([]uint64, MaxBoots+2)
	for i := range lives {
		lives[i] = uint64(i + 1)
	}
	reaches := setup{id: born(lives[:MaxBoots+1]...)}.start(t)
	_, err = reaches.dial(t, 3, present)
	require.NoError(t, err)
	back := setup{id: born(append([]uint64{1}, lives[2:]...)...)}.start(t)
	copyRefused(t, away, back)
	_, err = reaches.dial(t, 2, away)
	require.NoError(t, err, "the oldest that is named is the one on record")
	require.NoError(t, reaches.Close())

	away = setup{id: Identity{Replica: 2}, logger: logger}.start(t)
	_, err = setup{id: born(1, 2)}.start(t).dial(t, 2, away)
	require.NoError(t, err)
	now := setup{id: born(lives...)}.start(t)
	var r *Rejection
	_, err = now.dial(t, 2, away)
	require.ErrorAs(t, err, &r)
	require.Equal(t, CodeUnverifiableDisk, r.Code)
	require.ErrorContains(t, err, "replace it")
	require.Equal(t, r, receive(t, now.refused))
	_, err = away.dial(t, 1, now)
	require.ErrorAs(t, err, &r)
	require.Equal(t, CodeUnverifiableDisk, r.Code)
	require.Contains(t, said.String(), "away for too long")
	_, err = now.dial(t, 3, present)
	require.NoError(t, err, "others go on with both")
	_, err = away.dial(t, 3, present)
	require.NoError(t, err)
	_, err = now.dial(t, 3, present)
	require.NoError(t, err, "what was away is no reproach by hearsay")
}

// The longest greeting fits in a frame, and what a former version wrote of it is its
// beginning, which that version reads.
func TestLongestGreeting(t *testing.T) {
	h := hello{Identity: born(1), to: 2}
	h.DiskID, h.Groups = DiskID{9}, 1
	h.Cluster, h.Address, h.Zone = strings.Repeat("c", maxClusterNameLen), strings.Repeat("a", maxAddressLen), strings.Repeat("z", MaxZoneLen)
	for i := range uint64(MaxBoots) {
		h.Epoch += 1 << 20 // starts that nobody saw lie between those that are named
		h.Incarnation = i
		h.History = h.History.Next(h.boot())
	}
	store, err := CreateStore(filepath.Join(testenv.MemoryDir(t), "peers.json"))
	require.NoError(t, err)
	for id := range uint64(maxPeers) {
		store.records[id+10] = peerState{diskID: DiskID{1}, epoch: 1 << 40, advertisement: advertisement{epoch: 1 << 40, address: h.Address}}
	}
	for id := range uint64(2 * maxRemovedIDs) {
		store.removed[id+1000] = true
	}
	store.fillHello(&h, func(uint64) time.Duration { return 0 })
	for id := range uint64(maxPeers) {
		h.addBinding(id+10, DiskID{1})
	}
	for id := range uint64(maxMemberIDs) {
		h.Members = append(h.Members, id+1)
	}
	b := h.encode()
	require.Less(t, len(b), maxHandshakeFrame)
	require.Greater(t, len(b), maxHandshakeFrame*3/4, "or the bounds could be wider")
	got, _, err := decodeHello(b)
	require.NoError(t, err)
	require.Equal(t, h, got)
}

// A greeting of a version that ended it with the removed replicas is read, and what is sent now
// begins with the same bytes. The hexadecimal digits are what that version's encoder wrote.
func TestFormerGreeting(t *testing.T) {
	h := hello{Identity: Identity{Cluster: "c", Replica: 3, DiskID: DiskID{1}, MembersHash: 5, Epoch: 6, Incarnation: 7, Address: "a:1", Level: 3, Groups: 1, Zone: "z"},
		to: 4, peerDisks: []peerDisk{{replica: 8, diskID: DiskID{2}}}, removed: []uint64{9}}
	former, err := hex.DecodeString("00010001630000000000000003010000000000000000000000000000000000000000000005" +
		"000000000000000600000000000000070003613a3100000000000000040001000000000000000802000000000000000000000000000000" +
		"00010300017a0000000001" + "0000000000000009")
	require.NoError(t, err)
	got, _, err := decodeHello(former)
	require.NoError(t, err)
	require.True(t, got.isOlder)
	got.isOlder = false
	require.Equal(t, h, got)
	require.Equal(t, LegacyHistory(Boot{6, 7}), got.bootHistory())

	h.History = BootHistory{CompleteFrom: 2}.Next(Boot{2, 1}).Next(h.boot())
	h.peerDisks[0].boot = Boot{3, 4}
	b := h.encode()
	require.Equal(t, hex.EncodeToString(former), hex.EncodeToString(b[:len(former)]))
	got, _, err = decodeHello(b)
	require.NoError(t, err)
	require.Equal(t, h, got)
	for cut := len(former); cut < len(b); cut++ { // whatever follows the former greeting
		_, _, _ = decodeHello(b[:cut])
	}
	h.Incarnation++ // another start than the last one that is named
	_, _, err = decodeHello(h.encode())
	require.Error(t, err)
}

// A greeting does not leave before this start is on disk as one that others may know of.
func TestShownBeforeItIsSeen(t *testing.T) {
	var shown atomic.Int32
	failing := errors.New("the disk is full")
	a := setup{id: Identity{Replica: 1}, show: func(context.Context) error { shown.Add(1); return failing }}.start(t)
	b := setup{id: Identity{Replica: 2}}.start(t)
	_, err := a.dial(t, 2, b)
	require.ErrorIs(t, err, failing)
	_, err = b.dial(t, 1, a)
	require.Error(t, err)
	require.Empty(t, b.book.withKnownPeers(nil), "it was not heard")
	require.EqualValues(t, 2, shown.Load())
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	_, err = a.Dial(ctx, 2, testenv.FreeAddresses(t, 1)[0])
	require.Error(t, err)
	require.EqualValues(t, 2, shown.Load(), "nobody was there to whom it could have been shown")
}
