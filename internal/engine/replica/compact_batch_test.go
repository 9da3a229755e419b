package replica

import (
	"math"
	"reflect"
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

func encodeCompact(t testing.TB, messages ...raftpb.Message) []byte {
	b := make([]byte, (&raftpb.MessageBatch{Requests: messages}).SizeUpperLimit())
	n, err := marshalCompact(b, messages)
	require.NoError(t, err)
	return b[:n]
}

func TestCompactBatchKeepsEveryField(t *testing.T) {
	const most = math.MaxUint64
	entry := raftpb.Entry{Term: most, Index: most, Type: raftpb.EncodedEntry, Key: most, ClientID: most, SeriesID: most, RespondedTo: most, Cmd: []byte("cmd")}
	messages := []raftpb.Message{
		{},
		{Type: raftpb.Replicate, ShardID: 1, Term: 2, LogTerm: 3, LogIndex: 4, Commit: 5, Hint: 6, HintHigh: 7, Entries: []raftpb.Entry{{}, entry}},
		{Type: math.MaxInt32, ShardID: most, Term: most, LogTerm: most, LogIndex: most, Commit: most, Hint: most, HintHigh: most, Reject: true},
	}
	for _, m := range plausible {
		messages = append(messages, m)
	}
	for i := range messages {
		messages[i].From, messages[i].To = 2, 1
	}
	raw := encodeCompact(t, messages...)
	decoded, err := unmarshalCompact(raw, 2, 1)
	require.NoError(t, err)
	clear(raw) // the connection uses its buffer again
	require.Equal(t, messages, decoded)
	require.Equal(t, compactFieldCount+6, reflect.TypeFor[raftpb.Message]().NumField(), "the engine has a field that is not encoded")
}

// Replicas of later releases have to read this.
func TestCompactBatchFormat(t *testing.T) {
	require.Equal(t, []byte{
		17, 0b10011, 1, 2, 0xac, 2,
		13, 0b10001011, 0b10, 1, 2, 4,
		12, 0b11111111, 0b01, 1, 2, 3, 4, 5, 6, 7, 1, 8, 0, 2, 1, 5, 7, 1, 'x', 0x7f,
	}, encodeCompact(t,
		raftpb.Message{Type: raftpb.Heartbeat, ShardID: 1, Term: 2, Commit: 300},
		raftpb.Message{Type: raftpb.ReplicateResp, ShardID: 1, Term: 2, LogIndex: 4, Reject: true},
		raftpb.Message{Type: raftpb.Replicate, ShardID: 1, Term: 2, LogTerm: 3, LogIndex: 4, Commit: 5, Hint: 6, HintHigh: 7,
			Entries: []raftpb.Entry{{Term: 2, Index: 5, Cmd: []byte("x")}}}))
}

func TestMalformedCompactBatchIsRefused(t *testing.T) {
	m := plausible[raftpb.Replicate]
	m.ShardID = 1
	raw := encodeCompact(t, m)
	require.NoError(t, testTransport().receive(2, kindCompactBatch, raw))
	for n := 1; n < len(raw); n++ {
		require.Error(t, testTransport().receive(2, kindCompactBatch, raw[:n]), "the first %d bytes", n)
	}
	require.ErrorIs(t, testTransport().receive(2, kindCompactBatch, []byte{17, 0b10000011, 0b100, 1, 2}), errCompactBatch, "an unknown bit")
	m.ShardID = 2
	require.ErrorIs(t, testTransport().receive(2, kindCompactBatch, encodeCompact(t, m)), errInvalidMessage, "the rules of any message apply")
}
