package replica

import (
	"context"
	"encoding/binary"
	"log/slog"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A transportEnd is a carrier over real connections, and what its engine and its forwarder
// would have been handed.
type transportEnd struct {
	*raftTransport
	addr      string
	messages  chan raftpb.MessageBatch
	chunks    chan raftpb.Chunk
	proposals chan string
}

func newTransportEnd(t *testing.T, id uint64) *transportEnd {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	store, err := peer.CreateStore(filepath.Join(t.TempDir(), peerStoreName))
	require.NoError(t, err)
	e := &transportEnd{addr: l.Addr().String(), messages: make(chan raftpb.MessageBatch, 10), chunks: make(chan raftpb.Chunk, 10), proposals: make(chan string, 10)}
	e.raftTransport = &raftTransport{self: id, shardCount: 2, filters: idleFilters(), registry: &registry{store: store, membersOption: make(map[uint64]string), addressIndex: make(map[uint64]int)},
		logger: slog.New(slog.DiscardHandler), onProposal: func(_, _ uint64, tagged []byte) { e.proposals <- string(tagged) }}
	e.peers = peer.New(peer.Config{
		Self:  peer.Identity{Cluster: "test", Replica: id, DiskID: peer.DiskID{byte(id)}, Address: e.addr, Epoch: 1, Groups: 2},
		Store: store, Listener: l, Receive: e.receive, OnRejected: func(*peer.Rejection) {}, Logger: slog.New(slog.DiscardHandler),
	})
	e.shouldLog = e.peers.ShouldLog
	t.Cleanup(func() { _ = e.peers.Close() })
	e.Create(config.NodeHostConfig{}, func(b raftpb.MessageBatch) { e.messages <- b }, func(c raftpb.Chunk) bool { e.chunks <- c; return true })
	e.peers.Open()
	return e
}

// A replica that a peer refused as wiped or as an old copy says nothing more that anyone
// could count, and hears nothing: neither a message of the engine, nor a part of a snapshot,
// nor a proposal, over connections that are there or that others make.
func TestIsolatedReplicaNeitherSendsNorReceives(t *testing.T) {
	isolated, peer2 := newTransportEnd(t, 1), newTransportEnd(t, 2)
	isolated.registry.membersOption[2], peer2.registry.membersOption[1] = peer2.addr, isolated.addr
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	link := func(from *transportEnd, to string) func(term uint64) error {
		c, err := from.GetConnection(ctx, to)
		require.NoError(t, err)
		t.Cleanup(c.Close)
		connected(t, c.(*messageConn).link)
		return func(term uint64) error {
			m := raftpb.Message{Type: raftpb.HeartbeatResp, From: from.self, To: 3 - from.self, ShardID: shardIDOf(0), Term: term}
			return c.SendMessageBatch(raftpb.MessageBatch{Requests: []raftpb.Message{m}})
		}
	}
	snapshot := func(from *transportEnd, to string) func(id uint64) error {
		c, err := from.GetSnapshotConnection(ctx, to)
		require.NoError(t, err)
		t.Cleanup(c.Close)
		return func(id uint64) error {
			return c.SendChunk(snapshotPart(from.self, id))
		}
	}
	from, to := link(isolated, "2"), link(peer2, "1")
	partsFrom, partsTo := snapshot(isolated, "2"), snapshot(peer2, "1")
	r := &Replica{transport: isolated.raftTransport, peers: isolated.peers, registry: isolated.registry, forwarder: newForwarder(), electionTimeout: time.Second, closing: make(chan struct{})}
	r.shards = []*shard{{r: r, id: shardIDOf(0)}, {r: r, id: shardIDOf(1)}}
	connected(t, r.sendQueueFor(2).link)
	forward := func(s *shard, text string) error {
		applied := make(chan struct{})
		close(applied)
		return s.forward(ctx, 2, append(binary.BigEndian.AppendUint64(nil, 1), text...), applied)
	}
	propose := proposer(ctx, t, peer2)

	require.NoError(t, from(1))
	require.EqualValues(t, 1, nextOf(t, peer2.messages).Requests[0].Term)
	require.NoError(t, to(1))
	require.EqualValues(t, 1, nextOf(t, isolated.messages).Requests[0].Term)
	require.NoError(t, partsFrom(1))
	require.EqualValues(t, 1, nextOf(t, peer2.chunks).ChunkId)
	require.NoError(t, partsTo(1))
	require.EqualValues(t, 1, nextOf(t, isolated.chunks).ChunkId)
	for _, s := range r.shards {
		require.NoError(t, forward(s, "before"))
		require.Contains(t, nextOf(t, peer2.proposals), "before")
	}
	propose("before")
	require.Contains(t, nextOf(t, isolated.proposals), "before")

	isolated.raftDisabled.Store(true)
	require.NoError(t, from(2), "to the engine it is lost")
	require.ErrorIs(t, partsFrom(2), errRaftDisabled)
	for _, s := range r.shards {
		require.ErrorIs(t, forward(s, "isolated"), errRaftDisabled)
	}
	for kind, payload := range map[peer.Kind][]byte{kindBatch: batchOf(t, 2), kindChunk: chunkOf(t, 2), kindFirstGroupProposal: []byte("12345678barred"),
		kindOtherGroupProposal: append(binary.BigEndian.AppendUint64(nil, shardIDOf(1)), "12345678barred"...)} {
		require.ErrorIs(t, isolated.receive(2, kind, payload), errRaftDisabled)
	}
	// What it is sent over the network ends the connection.
	testenv.Eventually(t, "its peer is cut off", func() bool { return partsTo(2) != nil })
	require.Empty(t, isolated.messages)
	require.Empty(t, isolated.chunks)
	require.Empty(t, isolated.proposals)

	// Had it sent any of that, it would be there before what it sends over the same connections now.
	isolated.raftDisabled.Store(false)
	require.NoError(t, from(3))
	require.EqualValues(t, 3, nextOf(t, peer2.messages).Requests[0].Term)
	require.NoError(t, partsFrom(3))
	require.EqualValues(t, 3, nextOf(t, peer2.chunks).ChunkId)
	require.NoError(t, forward(r.shards[0], "after"))
	require.Contains(t, nextOf(t, peer2.proposals), "after")
}

// proposer returns a way to send proposals to replica 1.
func proposer(ctx context.Context, t *testing.T, from *transportEnd) func(text string) {
	l := from.peers.Link(1, from.registry)
	t.Cleanup(l.Close)
	connected(t, l)
	return func(text string) { require.True(t, l.Send(ctx, kindFirstGroupProposal, []byte("12345678"+text))) }
}

func nextOf[T any](t testing.TB, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(enough):
		t.Fatal("nothing arrived")
		panic("unreachable")
	}
}

func batchOf(t *testing.T, from uint64) []byte {
	b := raftpb.MessageBatch{Requests: []raftpb.Message{{Type: raftpb.HeartbeatResp, From: from, To: 3 - from, ShardID: shardIDOf(0), Term: 2}}}
	raw, err := b.Marshal()
	require.NoError(t, err)
	return raw
}

func chunkOf(t *testing.T, from uint64) []byte {
	part := snapshotPart(from, 2)
	raw, err := part.Marshal()
	require.NoError(t, err)
	return raw
}

// snapshotPart is a part of a snapshot that one of two replicas sends to the other.
func snapshotPart(from, id uint64) raftpb.Chunk {
	return raftpb.Chunk{From: from, ReplicaID: 3 - from, ShardID: shardIDOf(0), ChunkId: id, ChunkCount: 100, FileChunkId: id, FileChunkCount: 100,
		Index: 6, Term: 1, Filepath: "snapshot-0000000000000006.gbsnap", Membership: raftpb.Membership{Addresses: map[uint64]string{1: "1", 2: "2"}}}
}
