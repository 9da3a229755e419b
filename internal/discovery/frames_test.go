package discovery

import (
	"bytes"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
)

// streamFrom returns a stream at whose other end write runs.
func streamFrom(t *testing.T, write func(*peer.Stream)) *peer.Stream {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	transport := peer.New(peer.Config{
		Self: peer.Identity{ElectionTimeout: time.Minute}, Listener: l, Logger: slog.New(slog.DiscardHandler),
		InstanceStream: func(s *peer.Stream) { write(s); <-t.Context().Done() },
	})
	t.Cleanup(func() { require.NoError(t, transport.Close()) })
	transport.Open()
	s, err := transport.DialInstance(t.Context(), l.Addr().String())
	require.NoError(t, err)
	return s
}

func TestOnlyTheResponseToAProposalMayBeLarge(t *testing.T) {
	large := func(s *peer.Stream) { _ = Send(s, Message{Refusal: strings.Repeat("x", MaxMessageBytes)}) }
	_, err := ReceiveRequest(streamFrom(t, large))
	require.ErrorContains(t, err, "too long")
	_, err = ReceiveResponse(streamFrom(t, large), Message{})
	require.ErrorContains(t, err, "too long")
	_, err = ReceiveResponse(streamFrom(t, large), Message{Proposal: new(Proposal)})
	require.NoError(t, err)
}

func TestLinkCarriesTheLargestEntry(t *testing.T) {
	s := streamFrom(t, func(s *peer.Stream) {
		_ = Send(s, Message{Link: new(LinkRequest)})
		_ = s.Send(make([]byte, 2+limits.MaxClientEntry))
		_ = s.Send(make([]byte, maxClientFrameBytes+1))
	})
	_, err := ReceiveRequest(s)
	require.NoError(t, err)
	_, err = s.Receive()
	require.NoError(t, err)
	_, err = s.Receive()
	require.ErrorContains(t, err, "too long")
}

func TestForwardedOutputIsSplitIntoFrames(t *testing.T) {
	const size = 2*MaxMessageBytes + 1
	s := streamFrom(t, func(s *peer.Stream) {
		_, _ = outputWriter{s}.Write(make([]byte, size))
		_ = s.Send([]byte{frameResult, '{', '}'})
	})
	var out bytes.Buffer
	require.NoError(t, forward(t.Context(), s, []byte("{}"), &out))
	require.Equal(t, size, out.Len())
}
