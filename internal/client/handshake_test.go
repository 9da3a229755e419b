package client

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/link"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/protocol"
)

func TestTimedOutAttemptIsReportedOnceOnOneLine(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	attempt := withContextError(ctx, net.ErrClosed)
	require.ErrorIs(t, attempt, context.DeadlineExceeded)
	require.EqualError(t, errs.WithContext(attempt, ctx.Err()), "use of closed network connection: context deadline exceeded")
	require.ErrorIs(t, withContextError(ctx, nil), context.DeadlineExceeded)
	require.Equal(t, net.ErrClosed, withContextError(t.Context(), net.ErrClosed))
}

// A relay refuses after the SlotHello, and may hang up before the client has sent its Hello.
func TestRefusalThatPrecedesTheHelloIsRead(t *testing.T) {
	client, relay := link.Pipe()
	require.NoError(t, relay.Send(protocol.JSONFrame(protocol.FrameWelcome, protocol.Welcome{RejectReason: "denied"})))
	relay.Close()
	w, err := exchangeHello(client, protocol.Hello{}, nil)
	require.NoError(t, err)
	require.Equal(t, "denied", w.RejectReason)
}
