package fast

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var vacancyStart = time.Unix(1000, 0)

func TestCandidateIsPassedOverByTimeAndNotByAttempts(t *testing.T) {
	var r candidateRotation
	for elapsed := time.Duration(0); elapsed < 3*time.Second; elapsed += 10 * time.Millisecond {
		require.EqualValues(t, elapsed/time.Second, r.next(vacancyStart.Add(elapsed), time.Time{}, 1, time.Second))
	}
	require.Equal(t, 3, r.next(vacancyStart.Add(time.Hour), time.Time{}, 1, time.Second), "a pause skips no candidate")
}

func TestEachVacancyBeginsWithTheFirstCandidate(t *testing.T) {
	var r candidateRotation
	r.skip(r.next(vacancyStart, time.Time{}, 1, time.Second), vacancyStart)
	require.Zero(t, r.next(vacancyStart.Add(time.Hour), vacancyStart.Add(time.Second), 1, time.Second))
}

func TestConcurrentFailuresSkipOneCandidate(t *testing.T) {
	var r candidateRotation
	first := r.next(vacancyStart, time.Time{}, 1, time.Second)
	for range 3 {
		r.skip(first, vacancyStart)
	}
	require.Equal(t, 1, r.next(vacancyStart, time.Time{}, 1, time.Second))
}

// The old rank could point at the faulty candidate that was first before.
func TestRotationBeginsAgainWithAnotherFirstCandidate(t *testing.T) {
	var r candidateRotation
	r.skip(r.next(vacancyStart, time.Time{}, 1, time.Second), vacancyStart)
	require.Zero(t, r.next(vacancyStart, time.Time{}, 2, time.Second))
}
