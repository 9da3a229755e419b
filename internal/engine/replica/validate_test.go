package replica

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
	"github.com/quorumlock/quorumlock/internal/engine/filter"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/logqueue"
)

// TestFramesRefused: what has the engine panic, or trust what it must not, ends at the door.
func TestFramesRefused(t *testing.T) {
	type change = func(m *raftpb.Message)
	for kind := raftpb.MessageType(-1); kind < 100; kind++ {
		if _, sent := plausible[kind]; !sent {
			m := raftpb.Message{Type: kind, Term: 1, Hint: 1}
			require.NotEmpty(t, validateMessage(&m), "type %d", kind)
		}
	}
	for kind, good := range plausible {
		require.Empty(t, validateMessage(&good), "%s", kind)
		m := good
		m.Term = math.MaxUint64
		require.NotEmpty(t, validateMessage(&m), "%s of the last term", kind)
		m = good
		m.Snapshot.Index = 1
		require.NotEmpty(t, validateMessage(&m), "%s with a snapshot", kind)
	}
	for name, c := range map[string]struct {
		kind   raftpb.MessageType
		change change
	}{
		"pre-vote without a term":   {raftpb.RequestPreVote, func(m *raftpb.Message) { m.Term = 0 }},
		"vote in no term":           {raftpb.RequestVote, func(m *raftpb.Message) { m.Term = 0 }},
		"heartbeat without a term":  {raftpb.Heartbeat, func(m *raftpb.Message) { m.Term = 0 }},
		"proposal with a term":      {raftpb.Propose, func(m *raftpb.Message) { m.Term = 2 }},
		"transfer to nobody":        {raftpb.LeaderTransfer, func(m *raftpb.Message) { m.Hint = 0 }},
		"a hole":                    {raftpb.Replicate, func(m *raftpb.Message) { m.Entries[0].Index++ }},
		"index without a term":      {raftpb.Replicate, func(m *raftpb.Message) { m.LogTerm = 0 }},
		"terms that shrink":         {raftpb.Replicate, func(m *raftpb.Message) { m.Entries[0].Term = 1 }},
		"an entry of a later term":  {raftpb.Replicate, func(m *raftpb.Message) { m.Entries[0].Term = 4 }},
		"past the last index":       {raftpb.Replicate, func(m *raftpb.Message) { m.LogIndex = math.MaxUint64 }},
		"empty encoded entry":       {raftpb.Propose, func(m *raftpb.Message) { m.Entries[0].Cmd = nil }},
		"unknown version":           {raftpb.Propose, func(m *raftpb.Message) { m.Entries[0].Cmd = []byte{0xf0, 1} }},
		"unknown type of entry":     {raftpb.Propose, func(m *raftpb.Message) { m.Entries[0].Type = 7 }},
		"entry of a session":        {raftpb.Propose, func(m *raftpb.Message) { m.Entries[0].SeriesID = 3 }},
		"change that is no change":  {raftpb.Replicate, func(m *raftpb.Message) { m.Entries[0].Type = raftpb.ConfigChangeEntry }},
		"read without a number":     {raftpb.ReadIndex, func(m *raftpb.Message) { m.Hint = 0 }},
		"log of a later term":       {raftpb.RequestVote, func(m *raftpb.Message) { m.LogTerm = 3 }},
		"an index that wraps":       {raftpb.Replicate, func(m *raftpb.Message) { m.LogIndex, m.Entries[0].Index = math.MaxUint64, 0 }},
		"raw proposal":              {raftpb.Propose, func(m *raftpb.Message) { m.Entries[0].Type = raftpb.ApplicationEntry }},
		"proposal without a key":    {raftpb.Propose, func(m *raftpb.Message) { m.Entries[0].Key = 0 }},
		"empty one without a key":   {raftpb.Replicate, func(m *raftpb.Message) { m.Entries[0] = raftpb.Entry{Term: 3, Index: 7, ClientID: 9} }},
		"proposal of no client":     {raftpb.Propose, func(m *raftpb.Message) { m.Entries[0].ClientID = 0 }},
		"change cut short":          {raftpb.Propose, changing(raftpb.ConfigChange{ReplicaID: 4}, 0xff)},
		"change to a witness":       {raftpb.Propose, changing(raftpb.ConfigChange{ReplicaID: 4, Type: raftpb.AddWitness})},
		"change of nobody":          {raftpb.Propose, changing(raftpb.ConfigChange{})},
		"a heartbeat with an entry": {raftpb.Heartbeat, func(m *raftpb.Message) { m.Entries = make([]raftpb.Entry, 1) }},
	} {
		m := plausible[c.kind]
		m.Entries = append([]raftpb.Entry(nil), m.Entries...)
		c.change(&m)
		require.NotEmpty(t, validateMessage(&m), name)
	}
	m := plausible[raftpb.Propose]
	m.Entries = slices.Clone(m.Entries)
	changing(raftpb.ConfigChange{ReplicaID: 4})(&m)
	require.Empty(t, validateMessage(&m), "a change of the members")
	m = plausible[raftpb.Replicate]
	require.Zero(t, testing.AllocsPerRun(100, func() { _ = validateMessage(&m) }))
}

// changing makes a proposal one to change the members.
func changing(change raftpb.ConfigChange, behind ...byte) func(m *raftpb.Message) {
	return func(m *raftpb.Message) {
		raw, err := change.Marshal()
		if err != nil {
			panic(err)
		}
		m.Entries[0].Type, m.Entries[0].Cmd = raftpb.ConfigChangeEntry, append(raw, behind...)
	}
}

// plausible is one message of each type that a replica sends.
var plausible = func() map[raftpb.MessageType]raftpb.Message {
	all := make(map[raftpb.MessageType]raftpb.Message)
	for _, kind := range []raftpb.MessageType{raftpb.ReplicateResp, raftpb.RequestVote, raftpb.RequestVoteResp, raftpb.Heartbeat,
		raftpb.HeartbeatResp, raftpb.ReadIndexResp, raftpb.TimeoutNow, raftpb.RateLimit, raftpb.RequestPreVote, raftpb.RequestPreVoteResp, raftpb.NoOP} {
		all[kind] = raftpb.Message{Type: kind, Term: 3}
	}
	for _, kind := range []raftpb.MessageType{raftpb.ReadIndex, raftpb.LeaderTransfer, raftpb.SnapshotReceived} {
		all[kind] = raftpb.Message{Type: kind, Hint: 1}
	}
	entry := raftpb.Entry{Term: 3, Index: 7, Type: raftpb.EncodedEntry, ClientID: 9, Key: 1, Cmd: []byte("\x00cmd")}
	all[raftpb.Propose] = raftpb.Message{Type: raftpb.Propose, Entries: []raftpb.Entry{entry}}
	all[raftpb.Replicate] = raftpb.Message{Type: raftpb.Replicate, Term: 3, LogIndex: 6, LogTerm: 2, Entries: []raftpb.Entry{entry}}
	return all
}()

// TestReplicaForgedFrames: whoever knows the cluster's name and sends such messages is cut
// off, told of in the log, and stops nobody.
func TestReplicaForgedFrames(t *testing.T) { synctest.Test(t, testReplicaForgedFrames) }

func testReplicaForgedFrames(t *testing.T) {
	c := newSimulatedReplicas(t, 3)
	var log bytes.Buffer // read when replica 1 is closed
	c.change(1, func(o *Config) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
	c.open(1, 2)
	c.leader()
	stranger, _ := c.transportOf(c.running[1].host.(*Replica), 3, nil, nil)
	ctx, cancel := context.WithTimeout(t.Context(), enough)
	defer cancel()
	for _, kind := range []raftpb.MessageType{11, 23, 26, 28, 29, 30, 99} {
		conn, err := stranger.Dial(ctx, 1, c.options[1].Address)
		require.NoError(t, err)
		batch := raftpb.MessageBatch{DeploymentId: datadir.DeploymentID(c.running[1].host.(*Replica).self.Cluster), BinVer: raftio.TransportBinVersion, SourceAddress: "3",
			Requests: []raftpb.Message{{Type: kind, From: 3, To: 1, ShardID: shardIDOf(0)}}}
		raw, err := batch.Marshal()
		require.NoError(t, err)
		require.NoError(t, conn.Send(kindBatch, raw))
		require.Eventually(t, func() bool { return conn.Send(kindFirstGroupProposal, nil) != nil }, enough, time.Millisecond, "type %d", kind)
	}
	c.propose(1, "still there")
	logger := c.running[1].host.(*Replica).logger
	c.close(1)
	logqueue.Flush(logger, enough)
	require.Contains(t, log.String(), `peer=3 type="BatchedReadIndex (11)" rule="the message type must be one that replicas send"`)
	require.Equal(t, 1, strings.Count(log.String(), `rule="the message type must be one that replicas send"`), "said once a minute for a peer and a rule")
}

// testTransport is replica 1's, with an engine that takes everything.
func testTransport() *raftTransport {
	return &raftTransport{self: 1, shardCount: 1, filters: idleFilters(), logger: slog.New(slog.DiscardHandler), shouldLog: func(string) bool { return true },
		handleBatch: func(raftpb.MessageBatch) {}, handleChunk: func(raftpb.Chunk) bool { return true }}
}

// idleFilters are those of a closed replica without a leader, which repeat nothing.
func idleFilters() *filter.Chain {
	closed := make(chan struct{})
	close(closed)
	return filter.New(&filter.Config{Closing: closed, Leader: func(uint64) (_, _ uint64) { return 0, 0 }})
}

// A repeat would reach dragonboat in a batch that it accepts.
func TestForeignBatchReachesNoFilter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := testTransport()
		w.filters = filter.New(&filter.Config{ElectionTimeout: time.Second, HeartbeatInterval: time.Second, SchedulingSlack: new(Replica).schedulingSlack})
		recorded := func(deployment uint64, version uint32) bool {
			raw, err := (&raftpb.MessageBatch{DeploymentId: deployment, BinVer: version,
				Requests: []raftpb.Message{{Type: raftpb.Heartbeat, Term: 1, From: 2, To: 1, ShardID: 1}}}).Marshal()
			require.NoError(t, err)
			require.NoError(t, w.receive(2, kindBatch, raw))
			return w.filters.HasRecentHeartbeat(1, 2)
		}
		require.False(t, recorded(w.deploymentID+1, raftio.TransportBinVersion))
		require.False(t, recorded(w.deploymentID, raftio.TransportBinVersion+1))
		require.True(t, recorded(w.deploymentID, raftio.TransportBinVersion))
	})
}

func encode(t testing.TB, m raftpb.Message) []byte {
	t.Helper()
	raw, err := (&raftpb.MessageBatch{Requests: []raftpb.Message{m}}).Marshal()
	require.NoError(t, err)
	return raw
}

// TestFramesPanic: a panic of the engine over a message ends the connection, unless it has
// had its last word.
func TestFramesPanic(t *testing.T) {
	var why any
	w := testTransport()
	w.handleBatch = func(raftpb.MessageBatch) { panic(why) }
	w.handleChunk = func(raftpb.Chunk) bool { panic(why) }
	m := raftpb.Message{Type: raftpb.Heartbeat, Term: 1, From: 2, To: 1, ShardID: 1}
	part, err := new(goodChunk()).Marshal()
	require.NoError(t, err)
	for kind, raw := range map[peer.Kind][]byte{kindBatch: encode(t, m), kindChunk: part} {
		why = "index out of range"
		err := w.receive(2, kind, raw)
		require.ErrorIs(t, err, errInvalidMessage)
		require.ErrorContains(t, err, "index out of range")
		why = fatalPanic{errors.New("disk gone")}
		require.PanicsWithValue(t, why, func() { _ = w.receive(2, kind, raw) })
	}
}

func goodChunk() raftpb.Chunk {
	return raftpb.Chunk{From: 2, ReplicaID: 1, ShardID: 1, Index: 5, Term: 1, ChunkCount: 1, FileChunkCount: 1,
		Data: make([]byte, minFirstChunkSize), Filepath: filepath.Join("elsewhere", "snapshot-0000000000000005.gbsnap"),
		Membership: raftpb.Membership{Addresses: map[uint64]string{1: "1", 2: "2"}}}
}

// FuzzMessage: whatever the fields of a message are, the engine is given none of a type that
// has it panic, or in another's name.
func FuzzMessage(f *testing.F) {
	for kind, m := range plausible {
		cmd := []byte("\x00cmd")
		f.Add(int32(kind), uint64(2), uint64(1), m.Term, m.LogIndex, m.LogTerm, m.Hint, uint8(len(m.Entries)), int32(raftpb.EncodedEntry), cmd)
	}
	for _, kind := range []raftpb.MessageType{11, 23, 26, 28, 29, 30, 99} {
		f.Add(int32(kind), uint64(2), uint64(1), uint64(1), uint64(0), uint64(0), uint64(1), uint8(0), int32(0), []byte(nil))
	}
	f.Fuzz(func(t *testing.T, kind int32, from, shard, term, index, logTerm, hint uint64, entries uint8, entryType int32, cmd []byte) {
		m := raftpb.Message{Type: raftpb.MessageType(kind), From: from, To: 1, ShardID: shard, Term: term, LogIndex: index, LogTerm: logTerm, Hint: hint}
		for i := range entries {
			m.Entries = append(m.Entries, raftpb.Entry{Term: term, Index: index + 1 + uint64(i), Type: raftpb.EntryType(entryType), Cmd: cmd})
		}
		w := testTransport()
		given := 0
		w.handleBatch = func(b raftpb.MessageBatch) { given += len(b.Requests) }
		err := w.receive(2, kindBatch, encode(t, m))
		_, sent := plausible[m.Type]
		if !sent || from != 2 || shard != 1 || term == math.MaxUint64 {
			require.ErrorIs(t, err, errInvalidMessage)
		}
		require.Equal(t, err == nil, given == 1)
	})
}

// FuzzDecode: so it is with frames that are no message at all.
func FuzzDecode(f *testing.F) {
	for _, m := range plausible {
		m.From, m.To, m.ShardID = 2, 1, 1
		f.Add(encode(f, m), uint8(0))
		f.Add(encodeCompact(f, m), uint8(1))
	}
	part, err := new(goodChunk()).Marshal()
	require.NoError(f, err)
	f.Add(part, uint8(2))
	f.Fuzz(func(t *testing.T, raw []byte, kind uint8) {
		w := testTransport()
		w.handleBatch = func(b raftpb.MessageBatch) {
			for _, m := range b.Requests {
				require.Contains(t, plausible, m.Type)
				require.Equal(t, []uint64{2, 1, 1}, []uint64{m.From, m.To, m.ShardID})
			}
		}
		w.handleChunk = func(c raftpb.Chunk) bool {
			require.Equal(t, []uint64{2, 1, 1}, []uint64{c.From, c.ReplicaID, c.ShardID})
			require.Less(t, c.ChunkId, c.ChunkCount)
			return true
		}
		_ = w.receive(2, []peer.Kind{kindBatch, kindCompactBatch, kindChunk}[kind%3], raw)
	})
}

// TestFramesOfOthers: a message and a part of a snapshot are taken from their sender only.
func TestFramesOfOthers(t *testing.T) {
	for _, m := range plausible {
		m.From, m.To, m.ShardID = 2, 1, 1
		require.NoError(t, testTransport().receive(2, kindBatch, encode(t, m)), "%s", m.Type)
		require.ErrorIs(t, testTransport().receive(3, kindBatch, encode(t, m)), errInvalidMessage)
	}
	for name, change := range map[string]func(c *raftpb.Chunk){
		"":                        func(*raftpb.Chunk) {},
		"of a witness":            func(c *raftpb.Chunk) { c.Witness = true },
		"of no index":             func(c *raftpb.Chunk) { c.Index = 0 },
		"of another file":         func(c *raftpb.Chunk) { c.Filepath = "../snapshot-0000000000000006.gbsnap" },
		"past the last":           func(c *raftpb.Chunk) { c.ChunkId, c.FileChunkId = 1, 1 },
		"without a header":        func(c *raftpb.Chunk) { c.Data = nil },
		"without members":         func(c *raftpb.Chunk) { c.Membership = raftpb.Membership{} },
		"with a witness":          func(c *raftpb.Chunk) { c.Membership.Witnesses = map[uint64]string{3: "3"} },
		"who votes and does not":  func(c *raftpb.Chunk) { c.Membership.NonVotings = map[uint64]string{2: "2"} },
		"from another":            func(c *raftpb.Chunk) { c.From = 3 },
		"to another":              func(c *raftpb.Chunk) { c.ReplicaID = 2 },
		"of a group that is none": func(c *raftpb.Chunk) { c.ShardID = 2 },
	} {
		part := goodChunk()
		change(&part)
		raw, err := part.Marshal()
		require.NoError(t, err)
		if err := testTransport().receive(2, kindChunk, raw); name == "" {
			require.NoError(t, err)
		} else {
			require.ErrorIs(t, err, errInvalidMessage, name)
		}
	}
}
