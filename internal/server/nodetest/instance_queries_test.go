package server_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/door"
	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/server"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
)

// A stalledStream sends no response until resume is closed.
type stalledStream struct {
	link.Stream
	resume chan struct{}
}

func (s stalledStream) Send(frame []byte) error {
	if frame[0] == protocol.FrameResponses {
		<-s.resume
	}
	return s.Stream.Send(frame)
}

func TestResponsesToAnInstanceWaitForItsLink(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, l *simtest.Links, _ func() *quorumlock.Node) {
		const reads = 1200 // of each kind; several MiB in all
		name := strings.Repeat("a", quorumlock.MaxNameLen)
		_, err := l.Nodes[1].Acquire(simtest.Soon(t), name)
		require.NoError(t, err)
		clientEnd, serverEnd := link.Pipe()
		defer clientEnd.Close()
		stalled := stalledStream{serverEnd, make(chan struct{})}
		go func() {
			_ = door.Core(l.Nodes[1]).Serve(t.Context(), &link.Caller{Instance: true, MaxClients: 100}, stalled)
		}()
		f, unanswered := simtest.ForgeOver(t, clientEnd), make(map[uint64]bool)
		for i := range uint64(2 * reads) {
			q := protocol.Query{Number: i, Kind: []string{protocol.QueryLock, protocol.QueryLocks}[i%2], Name: name}
			require.NoError(t, f.Send(protocol.JSONFrame(protocol.FrameQuery, q)))
			unanswered[i] = true
		}
		simtest.Elapse(100 * time.Millisecond)
		synctest.Wait()
		queued := server.ProbeLongestQueue(probe.Parts(l.Nodes[1]).Server)
		close(stalled.resume)
		require.Positive(t, queued)
		require.Less(t, queued, 300<<10)
		for len(unanswered) > 0 {
			var resp protocol.Response
			f.Next(protocol.FrameResponse, &resp)
			require.NoError(t, resp.Err())
			require.False(t, resp.ServerFailed)
			delete(unanswered, resp.Number)
		}
	})
}
