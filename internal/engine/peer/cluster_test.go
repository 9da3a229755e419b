package peer

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// member starts a replica of the cluster whose log names these storages, for the ids from 1 on.
func member(t *testing.T, id uint64, storages ...byte) *node {
	n := setup{id: Identity{Replica: id, DiskID: DiskID{storages[id-1]}, Epoch: 1, ElectionTimeout: time.Second}}.start(t)
	bindings := make(map[uint64]DiskID)
	for i, s := range storages {
		bindings[uint64(i+1)] = DiskID{s}
	}
	_, err := n.book.Bind(id, bindings)
	require.NoError(t, err)
	return n
}

func joiner(t *testing.T, id uint64, diskID byte) *node {
	return setup{id: Identity{Replica: id, DiskID: DiskID{diskID}, Epoch: 1, ElectionTimeout: time.Second}}.start(t)
}

// alias is a name that no replica advertises.
const alias = "alias.test:7000"

// pointAlias gives alias one record for each address, in the network of n.
func (n *node) pointAlias(addrs ...string) {
	var records []netip.Addr
	routes := make(map[string]string)
	for i, addr := range addrs {
		records = append(records, netip.AddrFrom4([4]byte{127, 0, 1, byte(i + 1)}))
		routes[net.JoinHostPort(records[i].String(), "7000")] = addr
	}
	dial := n.cfg.Network.Dial
	n.cfg.Network = Network{
		Lookup: func(context.Context, string) ([]netip.Addr, error) { return records, nil },
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			if to, ok := routes[addr]; ok {
				addr = to
			}
			return dial(ctx, addr)
		},
	}
}

// stranger listens as a replica 2 that rejects every hello, and does not show that it belongs to the dialer's cluster.
func stranger(t *testing.T, code Code) (addr string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var serving sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); serving.Wait() })
	serving.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			var buf []byte
			if kind, _, _ := readFrame(c, maxHandshakeFrame, &buf); kind == kindHello {
				_ = writeFrame(c, kindReject, (&Rejection{Code: code, By: 2, Text: "no"}).encode(), &buf)
			}
			_ = c.Close()
		}
	})
	return l.Addr().String()
}

func TestStrangerCannotStopAMember(t *testing.T) {
	for _, code := range []Code{CodeWrongOrStaleDisk, CodeRemoved, CodeBootstrapMismatch, CodeGroupCountMismatch} {
		a := member(t, 1, 1, 2, 3)
		_, err := a.Dial(t.Context(), 2, stranger(t, code))
		require.Error(t, err)
		told := receive(t, a.refused)
		require.True(t, told.Unverified)
		require.Equal(t, CodeWrongCluster, told.Code)
	}
}

func TestAnotherRecordDoesNotVouchForAStranger(t *testing.T) {
	a, b := member(t, 1, 1, 2, 3), member(t, 2, 1, 2, 3)
	a.pointAlias(stranger(t, CodeWrongOrStaleDisk), b.addr)
	_, err := a.Dial(t.Context(), 2, alias)
	require.NoError(t, err)
	require.True(t, receive(t, a.refused).Unverified)
}

func TestNothingOfAnotherClusterIsRecorded(t *testing.T) {
	ours, theirs := member(t, 1, 1, 2, 3), member(t, 4, 11, 12, 13, 14)
	require.NoError(t, theirs.book.Remove(2, 3))
	for _, dial := range []func() (*Conn, error){
		func() (*Conn, error) { return theirs.dial(t, 1, ours) },
		func() (*Conn, error) { return ours.dial(t, 4, theirs) },
	} {
		_, err := dial()
		var rejection *Rejection
		require.ErrorAs(t, err, &rejection)
		require.Equal(t, CodeWrongCluster, rejection.Code)
	}
	require.Empty(t, ours.book.Addresses())
	require.False(t, ours.book.Removed(2))
	require.Negative(t, ours.SinceContact(4))
	require.Len(t, ours.ForeignPeers(), 1)
	require.Contains(t, ours.ForeignPeers()[0], theirs.addr)
}

func TestJoinerUnderAnAliasMustBeExpected(t *testing.T) {
	a, newcomer := member(t, 1, 1, 2, 3), joiner(t, 4, 14)
	newcomer.pointAlias(a.addr)
	_, err := newcomer.Dial(t.Context(), 1, alias)
	require.ErrorContains(t, err, "has not added replica 4")
	require.Empty(t, a.book.SeenDisks())
	require.Empty(t, newcomer.book.Bindings())

	require.NoError(t, a.book.AddAddress(t.Context(), 4, newcomer.addr, time.Now()))
	_, err = newcomer.Dial(t.Context(), 1, alias)
	require.NoError(t, err)
}

func TestJoinerThatHasMetAWipedReplicaIsNoStranger(t *testing.T) {
	a, wiped, newcomer := member(t, 1, 1, 2, 3), joiner(t, 3, 33), joiner(t, 4, 4)
	_, err := newcomer.dial(t, 3, wiped)
	require.NoError(t, err)
	_, err = newcomer.dial(t, 1, a)
	require.NoError(t, err)
	require.Equal(t, DiskID{3}, newcomer.book.diskID(3))
}

func TestLongAbsentMemberIsNoStranger(t *testing.T) {
	absent, present := member(t, 1, 1, 2, 3), member(t, 5, 1, 2, 3, 4, 5)
	require.NoError(t, present.book.Remove(2, 3))
	_, err := absent.dial(t, 5, present)
	require.NoError(t, err)

	require.NoError(t, present.book.Remove(1))
	_, err = absent.dial(t, 5, present)
	require.Error(t, err)
	require.Equal(t, CodeRemoved, receive(t, absent.refused).Code)
}

func TestMisdirectedStrangerWithOtherMembersIsUnverified(t *testing.T) {
	fresh := setup{gated: true, id: Identity{Replica: 2, MembersHash: 7, ElectionTimeout: time.Second}}.start(t)
	stranger := setup{id: Identity{Replica: 1, MembersHash: 8, ElectionTimeout: time.Second}}.start(t)
	stranger.pointAlias(fresh.addr)
	_, err := stranger.Dial(t.Context(), 2, alias)
	require.Error(t, err)
	require.True(t, receive(t, fresh.refused).Unverified)
}
