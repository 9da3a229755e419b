package robfigcron

import (
	"testing"
	"time"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

// What is missing is told where a job is added, not when it is due.
func TestNilScheduleAndJob(t *testing.T) {
	node, err := quorumlock.Open(quorumlock.Dev())
	require.NoError(t, err)
	defer node.Close()
	require.PanicsWithValue(t, "robfigcron: nil schedule", func() { Once(node, "job", nil, Options{}) })
	require.PanicsWithValue(t, "robfigcron: nil job", func() { Once(node, "job", cron.Every(time.Second), Options{})(nil) })
	require.PanicsWithValue(t, "robfigcron: nil job", func() {
		Add(cron.New(), node, "job", cron.Every(time.Second), nil, Options{})
	})
}
