package client

import (
	"context"
	"encoding/binary"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A socket has room for some frames, and then blocks.
type socket struct {
	link.Stream
	frames chan []byte
	closed <-chan struct{}
	close  func()
}

const testFrame = 1 << 10

func newSocket(t *testing.T) *socket {
	ctx, cancel := context.WithCancel(t.Context())
	return &socket{frames: make(chan []byte, maxUnacked/testFrame), closed: ctx.Done(), close: cancel}
}

func (s *socket) Send(frame []byte) error {
	select {
	case s.frames <- append([]byte(nil), frame...):
		return nil
	case <-s.closed:
		return errLinkClosed
	}
}

func (s *socket) Close() { s.close() }

func TestOutboxNeverBlocksAndKeepsTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const frames = 2 * maxBacklog / testFrame
		s, frame := newSocket(t), make([]byte, testFrame)
		o := newOutbox(s)
		for i := range uint32(frames) {
			binary.BigEndian.PutUint32(frame, i)
			require.NoError(t, o.Send(frame))
			synctest.Wait()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.False(t, o.awaitCapacity(ctx))
		for i := range uint32(frames) {
			require.Equal(t, i, binary.BigEndian.Uint32(<-s.frames))
		}
		require.True(t, o.awaitCapacity(ctx))

		for range frames {
			require.NoError(t, o.Send(frame))
		}
		o.Close() // which ends the blocked write
		require.ErrorIs(t, o.Send(frame), errLinkClosed)
	})
}

// A lone caller keeps writing its batches itself, since each proves that the peer has read the one before.
func TestPushAcknowledgesEarlierBatches(t *testing.T) {
	s := newSocket(t)
	out := newOutbox(s)
	defer out.Close()
	c, stream := &Conn{pushed: make([]pushedBatch, 1)}, link.Stream(out)
	c.stream.Store(&stream)
	push := func(batch uint64) {
		c.Push(0, wire.Entry{Batch: batch, Commands: []wire.Command{{Op: wire.Acquire, Name: string(make([]byte, testFrame))}}})
		<-s.frames
	}
	for batch := range uint64(100) {
		push(batch + 1)
		require.Less(t, out.offset()-out.acked, uint64(3*testFrame))
	}
	acked := out.acked
	push(100)
	require.Equal(t, acked, out.acked, "a repeated batch proves nothing")
}
