package testenv

import (
	"sync"
	"testing"
)

// ShortenedAttr is the attribute of a test that may have done less under -short. .ci/run runs such a test again in full. It
// does not repeat the other tests that have passed.
const ShortenedAttr = "shortened"

// shortened has the tests that have the attribute. Each attribute is a line of output, and a loop may call Sized in every round.
var shortened sync.Map

// Short is testing.Short, and gives t the attribute ShortenedAttr. Each test that depends on the result must call it.
func Short(t testing.TB) bool {
	if !testing.Short() {
		return false
	}
	if _, has := shortened.LoadOrStore(t, nil); !has {
		t.Attr(ShortenedAttr, "true")
	}
	return true
}

// Sized returns the smaller of two sizes under -short and for the race detector.
func Sized(t testing.TB, full, short int) int {
	if Short(t) || Race {
		return short
	}
	return full
}

// SkipSlow leaves a test out under -short.
func SkipSlow(t *testing.T) {
	t.Helper()
	if Short(t) {
		t.Skip("too slow for -short")
	}
}

// SkipRealTime is SkipSlow for a test that mostly waits. The race detector adds little to that, so it still runs the test.
func SkipRealTime(t *testing.T) {
	t.Helper()
	if !Race {
		SkipSlow(t)
	}
}
