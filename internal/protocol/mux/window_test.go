package mux

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

// A peer that keeps talking and reads nothing fills the socket's buffer too.
func TestCallerWritesOnlyWhatThePeerHasRoomFor(t *testing.T) {
	var unread [][]byte
	var writers []func()
	direct := 0
	dialer := New(Config{
		Send: func(frame []byte) error {
			unread, direct = append(unread, append([]byte(nil), frame...)), direct+len(frame)
			return nil
		},
		Go: func(f func()) bool { writers = append(writers, f); return true },
	})
	acceptor := New(Config{
		Send:   func(frame []byte) error { _, err := dialer.Deliver(frame); return err },
		Go:     func(f func()) bool { writers = append(writers, f); return true },
		Accept: func(*Stream) {}, MaxStreams: 1, MaxUnread: math.MaxInt,
	})
	s, err := dialer.Open(false)
	require.NoError(t, err)
	Consume(s, testConsumer{})
	for range 100 {
		require.NoError(t, s.Send(make([]byte, 1000)))
		_, err := dialer.Deliver([]byte{protocol.FrameStreams})
		require.NoError(t, err)
	}
	require.LessOrEqual(t, direct, maxInlineWriteBytes)
	require.Len(t, writers, 1)

	writers[0]()
	for _, frame := range unread {
		_, err := acceptor.Deliver(frame)
		require.NoError(t, err)
	}
	acceptor.drain()
	direct = 0
	require.NoError(t, s.Send(make([]byte, 1000)))
	require.Greater(t, direct, 1000, "the peer has caught up")
}
