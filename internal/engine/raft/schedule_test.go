package raft

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Schedule
		require.Equal(t, time.Second, s.Until(time.Second))
		<-time.After(3850 * time.Millisecond)
		require.Equal(t, 150*time.Millisecond, s.Until(time.Second))
		require.Equal(t, 150*time.Millisecond, s.Until(time.Second/5))
		<-time.After(149 * time.Millisecond)
		require.Equal(t, time.Second/16, s.Until(time.Second), "a caller that woke early")
		s.Restart()
		require.Equal(t, time.Second, s.Until(time.Second))
		require.Equal(t, time.Second, (*Schedule)(nil).Until(time.Second))
	})
}
