package protocol

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/shard"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/sessions"
)

// Other releases read these bytes.
func TestOpenFrame(t *testing.T) {
	secret := strings.Repeat("s", 32)
	golden := "p\x07\x01\x80\x94\xeb\xdc\x03\x05\xac\x02\x20" + secret + "\x04name\x04host"
	want := SlotHello{Slot: 7, Instance: true, Name: "name", Host: "host",
		Open: &SlotOpen{Secret: [32]byte([]byte(secret)), TTL: time.Second, Level: 5, SentAt: 300}}
	require.Equal(t, golden, string(want.Frame()))
	requireDecodes(t, ReadSlotHello, golden, want)
	want.Slot = shard.Slots
	_, err := ReadSlotHello(want.Frame())
	require.ErrorIs(t, err, ErrMalformed)
}

func TestOpenedFrame(t *testing.T) {
	const golden = "d\xac\x02\x01\x03\x05\x05table"
	want := SlotOpened{Client: sessions.ID{Replica: 300, Epoch: 1}, Owner: 3, Level: 5, Table: "table"}
	require.Equal(t, golden, string(want.Frame()))
	requireDecodes(t, ReadSlotOpened, golden, want)
	for _, other := range []string{"", "w" + golden[1:]} {
		_, err := ReadSlotOpened([]byte(other))
		require.ErrorIs(t, err, errNotOpened)
	}
}

// requireDecodes also checks that further fields are ignored, and that every truncation is an error.
func requireDecodes[T any](t *testing.T, read func([]byte) (T, error), frame string, want T) {
	for _, tail := range []string{"", "\x01x"} {
		got, err := read([]byte(frame + tail))
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	for n := 1; n < len(frame); n++ {
		_, err := read([]byte(frame[:n]))
		require.ErrorIs(t, err, ErrMalformed, "%d bytes", n)
	}
}

func TestResponseChunkFrame(t *testing.T) {
	for golden, want := range map[string]ResponseChunk{
		"r\x00\x01{}\n": {Queue: SingleResponses, WantAck: true, Data: []byte("{}\n")},
		"r\x01\x00{":    {Queue: StreamedResponses, Data: []byte("{")},
	} {
		require.Equal(t, golden, string(want.Frame()))
		got, err := ReadResponseChunk([]byte(golden))
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	for _, bad := range []string{"", "r", "r\x00", "r\x02\x00"} {
		_, err := ReadResponseChunk([]byte(bad))
		require.ErrorIs(t, err, ErrMalformed)
	}
}

func noticesFrame(notices ...wire.Notice) []byte {
	return wire.AppendNotices([]byte{FrameNotices}, notices)
}

func TestIsRenewalAck(t *testing.T) {
	renewed := wire.Notice{Kind: uint8(lockfsm.Renewed), Session: ProvisionalID, N: 1 << 40, RequestSeq: 3500}
	require.False(t, IsRenewalAck(nil))
	require.False(t, IsRenewalAck(noticesFrame(renewed, wire.Notice{Kind: uint8(lockfsm.Granted)})))
	for kind := range 256 {
		n := renewed
		n.Kind = uint8(kind)
		require.Equal(t, n.Kind == renewed.Kind, IsRenewalAck(noticesFrame(n)), "kind %d", kind)
	}
}

func TestRelayAddsOnlyToAReportedQueueingDelay(t *testing.T) {
	old, grant := wire.Notice{Kind: uint8(lockfsm.BatchApplied)}, wire.Notice{Kind: uint8(lockfsm.Granted), RequestSeq: 7}
	_, reported := QueueingDelay(&old)
	require.False(t, reported)
	idle, relayed := old, old
	SetQueueingDelay(&idle, 0)
	relayed.RequestSeq = 2001
	require.Equal(t, noticesFrame(old, grant, relayed), AddQueueingDelay(noticesFrame(old, grant, idle), 2*time.Millisecond))
	require.Equal(t, ChunkAck, AddQueueingDelay(ChunkAck, time.Second))
}
