package forward

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
)

func TestForwardedOutputIsSplitIntoFrames(t *testing.T) {
	const size = 2*exchange.MaxMessageBytes + 1
	s := reporttest.StreamFrom(t, func(s *peer.Stream) {
		_, _ = outputWriter{s}.Write(make([]byte, size))
		_ = s.Send([]byte{frameResult, '{', '}'})
	})
	var out bytes.Buffer
	require.NoError(t, sendCall(t.Context(), s, []byte("{}"), &out))
	require.Equal(t, size, out.Len())
}
