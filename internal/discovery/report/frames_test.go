package report_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
)

func TestOnlyTheResponseToAProposalMayBeLarge(t *testing.T) {
	large := func(s *peer.Stream) {
		_ = report.Send(s, report.Message{Refusal: strings.Repeat("x", report.MaxMessageBytes)})
	}
	_, err := report.ReceiveRequest(reporttest.StreamFrom(t, large))
	require.ErrorContains(t, err, "too long")
	_, err = report.ReceiveResponse(reporttest.StreamFrom(t, large), report.Message{})
	require.ErrorContains(t, err, "too long")
	_, err = report.ReceiveResponse(reporttest.StreamFrom(t, large), report.Message{Proposal: new(report.Proposal)})
	require.NoError(t, err)
}

func TestLinkCarriesTheLargestEntry(t *testing.T) {
	s := reporttest.StreamFrom(t, func(s *peer.Stream) {
		_ = report.Send(s, report.Message{Link: new(report.LinkRequest)})
		_ = s.Send(make([]byte, 2+limits.MaxClientEntry))
		_ = s.Send(make([]byte, report.MaxClientFrameBytes+1))
	})
	_, err := report.ReceiveRequest(s)
	require.NoError(t, err)
	_, err = s.Receive()
	require.NoError(t, err)
	_, err = s.Receive()
	require.ErrorContains(t, err, "too long")
}
