package client

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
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
