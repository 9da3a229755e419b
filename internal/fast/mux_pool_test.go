package fast

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/cluster/local"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/protocol"
	"github.com/quorumlock/quorumlock/internal/protocol/mux"
)

// Closing a slow connection would make all its clients reconnect, which adds to an overload.
func TestReplacedConnectionIsClosedOnlyIfItStaysSilent(t *testing.T) {
	const electionTimeout = time.Second
	for name, answers := range map[string]bool{"a slow owner": true, "a frozen owner": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				env := proc.New(proc.Config{Clock: clock.New(), Log: slog.New(slog.DiscardHandler), ElectionTimeout: electionTimeout})
				pool := &muxPool{replica: &local.Replica{State: &local.State{Env: env}}}
				conn := mux.New(mux.Config{Send: func([]byte) error { return nil }, Close: func() {}, Go: env.Go})
				defer conn.Close()
				conn.Ping()

				pool.closeIfSilent(conn)
				time.Sleep(electionTimeout - time.Millisecond)
				require.False(t, conn.Closed(), "the owner still has time to answer")
				if answers {
					_, err := conn.Deliver([]byte{protocol.FrameStreams})
					require.NoError(t, err)
				}

				time.Sleep(electionTimeout)
				require.Equal(t, answers, !conn.Closed())
			})
		})
	}
}
