package main

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// cronSmoke has phases that are too short for a busy machine, so it does not judge the costs.
func cronSmoke(t *testing.T) {
	b := tiny(t, []string{quorumlockName}, cronJob)
	b.plan.cron = cronPlan{pods: []int{2, 3}, period: 1500 * time.Millisecond, periods: 3}
	var err error
	b.built.lean.path, err = os.Executable()
	require.NoError(t, err)
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Len(t, b.rows.list, 4)
	commands := 0.0
	for _, r := range b.rows.list {
		require.Positive(t, r.Values["runs"], r.size())
		commands += r.Values["commands_per_run"]
	}
	require.Positive(t, commands)
}

func TestPhasesTakeTurns(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	require.Equal(t, at(12), phaseSchedule{12 * time.Second, 0}.Next(at(0)))
	require.Equal(t, at(4), phaseSchedule{12 * time.Second, 1}.Next(at(0)))
	require.Equal(t, at(16), phaseSchedule{12 * time.Second, 1}.Next(at(4)))
}
