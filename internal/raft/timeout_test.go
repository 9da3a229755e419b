package raft

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTimeoutAdapts(t *testing.T) {
	var timeout Timeout
	after := func(took time.Duration, succeeded bool) time.Duration {
		timeout.Observe(timeout.Next(time.Second), took, succeeded)
		return timeout.Next(time.Second)
	}
	require.Equal(t, time.Second, after(time.Millisecond, false), "a refusal")
	for _, want := range []time.Duration{2, 4, 8, 8} {
		require.Equal(t, want*time.Second, after(timeout.Next(time.Second), false))
	}
	require.Equal(t, 8*time.Second, after(5*time.Second, true), "half of it would expire")
	for _, want := range []time.Duration{4, 2, 1, 1} {
		require.Equal(t, want*time.Second, after(time.Millisecond, true))
	}
}
