package peer

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/simnet"
)

// A sender that waited for the whole dial would queue messages, and deliver them long after they were of use.
func TestLinkDropsMessagesWhileADialHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener, err := simnet.New(simnet.Config{}).NewHost("").Listen(":7000")
		require.NoError(t, err)
		a := New(Config{Self: Identity{Replica: 1}, Listener: listener, Logger: slog.New(slog.DiscardHandler),
			Network: Network{Dial: func(ctx context.Context, _ string) (net.Conn, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			}}})
		defer func() { require.NoError(t, a.Close()) }()
		link := a.Link(2, route{2: "silent.test:7000"})
		defer link.Close()

		started := time.Now()
		for range 100 {
			require.False(t, link.Send(t.Context(), kindTest, nil))
		}
		require.Equal(t, BaseTimeout(0)*3/4, time.Since(started))
	})
}
