package simtest

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
)

// A Forger speaks over a link without the library.
type Forger struct {
	T *testing.T
	link.Stream
	Entry wire.Entry // the last one

	responses [protocol.ResponseQueues][]byte // the bytes of chunks that Receive has not returned yet
}

// Forge begins a link, with some frames before the hello.
func Forge(l *Links, t *testing.T, first ...[]byte) *Forger {
	s, err := l.Dial(Soon(t))
	require.NoError(t, err)
	return ForgeOver(t, s, first...)
}

// ForgeInSlot begins a link from a replica to the one that owns a slot, or is to own it.
func ForgeInSlot(t *testing.T, from *quorumlock.Node, owner uint64, slot int) *Forger {
	s, err := probe.Host(from).Connect(Soon(t), owner)
	require.NoError(t, err)
	return ForgeOver(t, s, protocol.JSONFrame(protocol.FrameSlot, protocol.SlotHello{Slot: slot}))
}

// Hello returns the first hello of a new client.
func Hello(secret []byte) protocol.Hello {
	return protocol.Hello{Secret: secret, TTL: time.Minute, Level: wire.Version, Attempt: 1, Revision: protocol.Revision}
}

// ForgeOver is Forge over a given stream.
func ForgeOver(t *testing.T, s link.Stream, first ...[]byte) *Forger {
	f, w := &Forger{T: t, Stream: s}, protocol.Welcome{}
	for _, frame := range append(first, protocol.JSONFrame(protocol.FrameHello, Hello(RandomSecret()))) {
		require.NoError(t, s.Send(frame))
	}
	f.Next(protocol.FrameWelcome, &w)
	require.Empty(t, w.RejectReason)
	f.Entry = wire.Entry{Replica: w.Client.Replica, Epoch: w.Client.Epoch}
	return f
}

// Receive returns the next frame. It acknowledges the chunks of responses, and returns each response as a FrameResponse.
func (f *Forger) Receive() ([]byte, error) {
	for {
		for i, unread := range f.responses {
			if response, rest, isComplete := bytes.Cut(unread, []byte("\n")); isComplete {
				f.responses[i] = rest
				return append([]byte{protocol.FrameResponse}, response...), nil
			}
		}
		frame, err := f.Stream.Receive()
		if err != nil || frame[0] != protocol.FrameResponses {
			return frame, err
		}
		chunk, err := protocol.ReadResponseChunk(frame)
		require.NoError(f.T, err)
		f.responses[chunk.Queue] = append(f.responses[chunk.Queue], chunk.Data...)
		if chunk.WantAck {
			_ = f.Send(protocol.ChunkAck) // after a failure, the next receive fails too
		}
	}
}

// Next reads the next frame of a kind.
func (f *Forger) Next(kind byte, v any) {
	for {
		frame, err := f.Receive()
		require.NoError(f.T, err)
		if frame[0] == kind {
			require.NoError(f.T, protocol.ReadJSON(frame, v))
			return
		}
	}
}

// Ask sends a question and returns the next answer.
func (f *Forger) Ask(q protocol.Query) (a protocol.Response) {
	require.NoError(f.T, f.Send(protocol.JSONFrame(protocol.FrameQuery, q)))
	f.Next(protocol.FrameResponse, &a)
	return a
}

// Say sends the next batch, and lets it take effect.
func (f *Forger) Say(group int, c ...wire.Command) {
	f.Entry.Batch++
	f.Entry.Commands = c
	require.NoError(f.T, f.Send(protocol.GroupFrame(protocol.FrameEntry, group, wire.AppendEntry(nil, &f.Entry))))
	Elapse(time.Second)
	synctest.Wait()
}

// ForgedOpen opens session 1.
var ForgedOpen = wire.Command{Op: wire.Open, Session: 1, TTL: 60_000}

// ForgedAcquire acquires a name in the session of ForgedOpen.
func ForgedAcquire(hold uint64, name string) wire.Command {
	return wire.Command{Op: wire.Acquire, Session: 1, RequestSeq: hold, Name: name, Mode: uint8(quorumlock.ModeExclusive)}
}

// RandomSecret returns a secret by which no cluster knows a client.
func RandomSecret() []byte {
	secret := sha256.Sum256(fmt.Append(nil, rand.Uint64(), rand.Uint64()))
	return secret[:]
}

// Open opens the sessions with the numbers from first to last.
func (f *Forger) Open(first, last uint64) {
	var opens []wire.Command
	for number := first; number <= last; number++ {
		opens = append(opens, wire.Command{Op: wire.Open, Session: number, TTL: 60_000})
	}
	for some := range slices.Chunk(opens, limits.MaxBatchCommands) {
		f.Entry.Batch++
		f.Entry.Commands = some
		require.NoError(f.T, f.Send(protocol.GroupFrame(protocol.FrameEntry, 0, wire.AppendEntry(nil, &f.Entry))))
		synctest.Wait()
	}
}

// HangUpAfter sends frames, each once everything else is at rest, and ignores what comes back.
func HangUpAfter(s link.Stream, frames ...[]byte) {
	var reading sync.WaitGroup
	reading.Go(func() {
		for err := error(nil); err == nil; {
			_, err = s.Receive()
		}
	})
	for _, frame := range frames {
		_ = s.Send(frame) // the other end may have hung up
		Elapse(10 * time.Millisecond)
	}
	s.Close()
	reading.Wait()
}
