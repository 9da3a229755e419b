package exchange_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/exchange"
	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
)

func TestOnlyTheResponseToAProposalMayBeLarge(t *testing.T) {
	large := func(s *peer.Stream) {
		_ = exchange.Send(s, exchange.Message{Refusal: strings.Repeat("x", exchange.MaxMessageBytes)})
	}
	_, err := exchange.ReceiveRequest(reporttest.StreamFrom(t, large))
	require.ErrorContains(t, err, "too long")
	_, err = exchange.ReceiveResponse(reporttest.StreamFrom(t, large), exchange.Message{})
	require.ErrorContains(t, err, "too long")
	_, err = exchange.ReceiveResponse(reporttest.StreamFrom(t, large), exchange.Message{Proposal: new(report.Proposal)})
	require.NoError(t, err)
}

func TestLinkCarriesTheLargestEntry(t *testing.T) {
	s := reporttest.StreamFrom(t, func(s *peer.Stream) {
		_ = exchange.Send(s, exchange.Message{Link: new(exchange.LinkRequest)})
		_ = s.Send(make([]byte, 2+limits.MaxClientEntry))
		_ = s.Send(make([]byte, exchange.MaxClientFrameBytes+1))
	})
	_, err := exchange.ReceiveRequest(s)
	require.NoError(t, err)
	_, err = s.Receive()
	require.NoError(t, err)
	_, err = s.Receive()
	require.ErrorContains(t, err, "too long")
}
