package gocronlock

import (
	"strings"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

func TestOnlyAnOversizedJobNameIsCut(t *testing.T) {
	s, err := newScheduler(new(journal), Options{})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Shutdown()) }()
	for length, isShown := range map[int]bool{quorumlock.MaxNameLen: true, quorumlock.MaxNameLen + 1: false} {
		name := strings.Repeat("x", length)
		_, err := s.NewJob(gocron.DurationRandomJob(time.Minute, time.Hour), gocron.NewTask(func() {}), gocron.WithName(name))
		require.ErrorIs(t, err, ErrSchedule)
		require.Equal(t, isShown, strings.Contains(err.Error(), name))

		_, err = s.locker.Lock(t.Context(), name)
		require.ErrorIs(t, err, ErrNotPlanned)
		require.Equal(t, isShown, strings.Contains(err.Error(), name))
	}
}
