package peer

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// A replica that was frozen goes on over the connections that it had, so no greeting says that it is back.
func TestMessageClearsADialThatTimedOut(t *testing.T) {
	for name, tt := range map[string]struct{ connected, timeout, cleared bool }{
		"connected both ways":     {connected: true, timeout: true, cleared: true},
		"a handshake hangs":       {timeout: true},
		"a failure that persists": {connected: true},
	} {
		t.Run(name, func(t *testing.T) {
			a := setup{id: Identity{Replica: 1}}.start(t)
			b := setup{id: Identity{Replica: 2}}.start(t)
			inbound, err := b.dial(t, 1, a)
			require.NoError(t, err)
			hear := func() {
				require.NoError(t, inbound.Send(kindTest, []byte("alive")))
				receive(t, a.got)
			}
			hear()
			if tt.connected {
				_, err = a.dial(t, 2, b)
				require.NoError(t, err)
			} else {
				raw, _ := net.Pipe()
				require.True(t, a.trackOutbound(a.newConn(raw, 2)))
			}

			expired, cancel := context.WithDeadline(t.Context(), time.Unix(1, 0))
			defer cancel()
			if tt.timeout {
				_, err = a.Dial(expired, 2, b.addr)
			} else {
				_, err = a.Dial(t.Context(), 2, "")
			}
			require.Error(t, err)
			require.Equal(t, err, a.Unreachable()[2], "an open connection alone proves nothing")

			hear()
			require.Equal(t, tt.cleared, a.Unreachable()[2] == nil)
		})
	}
}

func TestOvertakenDialIsNoTrouble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all, started := newFailureTracker(), time.Now()
		time.Sleep(time.Second)
		all.recordDial(2, time.Now(), nil)
		all.recordDial(2, started, io.EOF)
		require.Empty(t, all.recent())
		all.recordDial(2, time.Now(), io.EOF)
		require.ErrorIs(t, all.recent()[2].err, io.EOF)
	})
}
