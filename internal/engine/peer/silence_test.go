package peer

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestProbeIsNotLoggedAsAnotherProtocolVersion(t *testing.T) {
	logged, logger := newWarnings()
	replica := listenWith(t, Config{Self: Identity{Cluster: "test", Replica: 1}, Logger: logger})
	prober := listenWith(t, Config{Self: Identity{Cluster: "test"}})
	address := replica.cfg.Self.Address

	require.False(t, prober.IsSilent(t.Context(), address, io.EOF))
	futureHello := append([]byte{0, 99}, make([]byte, 14)...)
	require.True(t, prober.respondsTo(t.Context(), address, kindHello, futureHello))
	require.NoError(t, replica.Close()) // which waits for the handshakes

	require.Contains(t, logged.String(), "protocol version 99")
	require.NotContains(t, logged.String(), "protocol version 0")
}
