package raft

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTimeoutAdapts(t *testing.T) {
	var timeout Timeout
	after := func(took time.Duration, succeeded bool) time.Duration {
		timeout.Begin(time.Second).End(took, succeeded)
		return timeout.Begin(time.Second).TimeLimit
	}
	require.Equal(t, time.Second, after(time.Millisecond, false), "a refusal")
	for _, want := range []time.Duration{2, 4, 8, 8} {
		require.Equal(t, want*time.Second, after(timeout.Begin(time.Second).TimeLimit, false))
	}
	require.Equal(t, 8*time.Second, after(5*time.Second, true), "half of it would expire")
	for _, want := range []time.Duration{4, 2, 1, 1} {
		require.Equal(t, want*time.Second, after(time.Millisecond, true))
	}
}

func TestTimeoutStopsAtItsBound(t *testing.T) {
	timeout := Timeout{MaxFactor: 4}
	for range 5 {
		timeout.Begin(time.Second).RecordTimeout()
	}
	require.Equal(t, 4*time.Second, timeout.Begin(time.Second).TimeLimit)
	timeout.Shrink()
	require.Equal(t, 2*time.Second, timeout.Begin(time.Second).TimeLimit, "expiries at the bound do not count")
}

func TestConcurrentExpiriesCountOnce(t *testing.T) {
	var timeout Timeout
	first, second := timeout.Begin(time.Second), timeout.Begin(time.Second)
	first.RecordTimeout()
	second.RecordTimeout()
	require.Equal(t, 2*time.Second, timeout.Begin(time.Second).TimeLimit)
}
