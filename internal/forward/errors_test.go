package forward

import (
	"encoding/json"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/testing/reporttest"
	"github.com/quorumlock/quorumlock/locktype"
)

func TestEachKindOfCallSendsItsReleasedErrors(t *testing.T) {
	held := &locktype.HeldError{Name: "lock"}
	quota := &locktype.QuotaError{Bound: locktype.QuotaHolds}
	everything := errors.Join(slices.AppendSeq([]error{held, quota}, maps.Values(errorsByName))...)
	readGolden := func(name string, v any) {
		text, err := os.ReadFile("testdata/" + name)
		require.NoError(t, err)
		require.NoError(t, json.Unmarshal(text, v))
	}

	var result wireError
	readGolden("call-result-6691710f.json", &result)
	s := reporttest.StreamFrom(t, func(s *peer.Stream) { _ = sendResult(s, everything) })
	want := &wireError{Text: everything.Error(), Matches: result.Matches}
	require.Equal(t, want, sendCall(t.Context(), s, []byte("{}"), io.Discard))

	var responses []ServiceResponse
	readGolden("service-responses-21f55865.json", &responses)
	want = &wireError{Text: everything.Error(), Matches: responses[2].Error.Matches, Held: held, Quota: quota}
	require.Equal(t, want, newServiceError(everything))
}

func TestSuccessIsAnEmptyResult(t *testing.T) {
	frame, err := reporttest.StreamFrom(t, func(s *peer.Stream) { _ = sendResult(s, nil) }).Receive()
	require.NoError(t, err)
	require.Equal(t, "r{}", string(frame))
}
