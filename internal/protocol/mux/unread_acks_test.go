package mux

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

// The other end closes streams and reads nothing.
func TestUnreadAcknowledgementsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		closed := make(chan struct{})
		c := New(Config{
			Send:   func([]byte) error { <-closed; return ErrClosed },
			Close:  func() { close(closed) },
			Go:     func(f func()) bool { go f(); return true },
			Accept: func(*Stream) {}, MaxStreams: 1, MaxUnread: maxFrameSize,
		})
		defer c.Close()
		frame := []byte{protocol.FrameStreams}
		for len(frame) < maxFrameSize {
			frame = appendRecord(frame, record{kind: recordClose, id: 1})
		}
		go func() {
			for range 64 {
				if _, err := c.Deliver(frame); err != nil {
					return
				}
			}
		}()
		synctest.Wait()
		queued := 0
		c.mu.Lock()
		for _, f := range c.frames {
			queued += len(f)
		}
		c.mu.Unlock()
		require.LessOrEqual(t, queued, 4*maxFrameSize)
	})
}
