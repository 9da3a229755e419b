package server

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

type observedStream struct {
	link.Stream
	onSend func(frame []byte)
}

func (s observedStream) Send(frame []byte) error {
	s.onSend(frame)
	return nil
}

// Each frame that is sent causes another, so the outbox is never empty at the end of a round.
func TestOutboxIsDrainedBeyondTheInlineRounds(t *testing.T) {
	const frames = 2 * maxInlineDrainRounds
	cc := &clientConn{srv: &Server{Env: new(proc.Env)}, ctx: t.Context(), writing: true}
	var enqueued, sent []byte
	enqueue := func() {
		cc.srv.Mu.Lock()
		defer cc.srv.Mu.Unlock()
		if number := byte(len(enqueued)); number < frames {
			enqueued = append(enqueued, number)
			cc.enqueueLocked(outboxItem{frame: []byte{protocol.FrameNotices, number}})
		}
	}
	cc.stream = observedStream{onSend: func(frame []byte) {
		sent = append(sent, frame[1])
		enqueue()
	}}
	enqueue()
	cc.drainOutboxRounds(maxInlineDrainRounds)
	cc.wg.Wait()
	require.Len(t, sent, frames)
	require.Equal(t, enqueued, sent)
	require.False(t, cc.writing, "the next frame would have no writer")
}
