package server

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestHandshakeGateOpensAgainByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := newHandshakeGate()
		for range 10 * handshakesPerPass {
			require.NoError(t, gate.pass(t.Context()))
		}
		synctest.Wait()
		require.Empty(t, gate)
	})
}

func TestHandshakeAtAFullGateEndsWithItsConnection(t *testing.T) {
	gate := newHandshakeGate()
	for range handshakesPerPass {
		gate <- struct{}{}
	}
	closed := errors.New("the connection was closed")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(closed)
	require.ErrorIs(t, gate.pass(ctx), closed)
	require.Len(t, gate, handshakesPerPass)
}
