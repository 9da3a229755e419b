package fast

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOverlappingAttemptsCountAsOne(t *testing.T) {
	var r candidateRotation
	for range 100 {
		require.Zero(t, r.next(t.Context(), 0, time.Second))
	}
}

func TestEndedAttemptsMoveOnToTheNextCandidate(t *testing.T) {
	var r candidateRotation
	for attempt := range 3 * attemptsPerCandidate {
		ctx, cancel := context.WithCancel(t.Context())
		require.Equal(t, attempt/attemptsPerCandidate, r.next(ctx, 0, time.Second))
		cancel()
	}
}

func TestHungAttemptDoesNotStopTheRotation(t *testing.T) {
	var r candidateRotation
	for attempt := range 3 * attemptsPerCandidate {
		require.Equal(t, attempt/attemptsPerCandidate, r.next(t.Context(), time.Duration(attempt)*time.Second, time.Second))
	}
}

func TestRotationRestartsDuringAnAttempt(t *testing.T) {
	var r candidateRotation
	r.next(t.Context(), 0, time.Second)
	r.restartAt(2)
	require.Equal(t, 2, r.next(t.Context(), 0, time.Second))
	r.restartAt(0)
	require.Zero(t, r.next(t.Context(), 0, time.Second))
}
