package main

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestSummarizeFindsTheRecovery(t *testing.T) {
	onset := time.Now()
	var calls []timedCall
	for at := -time.Second; at < 8*time.Second; at += 10 * time.Millisecond {
		strict := timedCall{due: onset.Add(at), took: time.Millisecond}
		fast := strict
		if at >= time.Second/2 && at < 3*time.Second { // after one good window
			strict.took = 3 * time.Millisecond
		}
		fast.fast, fast.failed = true, at >= 0
		calls = append(calls, strict, fast)
	}
	values := summarize(calls, onset, time.Second, 8*time.Second)
	require.EqualValues(t, 3, values["strict_recovered_s"])
	require.EqualValues(t, 1, values["strict_late_p50_ms"])
	require.EqualValues(t, 8, values["fast_recovered_s"], "to fail quickly is no recovery")
	require.EqualValues(t, 800, values["fast_failed"])
	require.NotContains(t, values, "its_slots_recovered_s")
}

func TestSummarizeTakesNoLastGoodWindowForARecovery(t *testing.T) {
	const lasts = 8 * time.Second
	onset := time.Now()
	var calls []timedCall
	for at := -time.Second; at < lasts; at += 10 * time.Millisecond {
		c := timedCall{due: onset.Add(at), took: time.Millisecond}
		if at >= 0 && at < lasts-busyWindow {
			c.took = time.Second
		}
		calls = append(calls, c)
	}
	require.Equal(t, lasts.Seconds(), summarize(calls, onset, time.Second, lasts)["strict_recovered_s"])
}

func TestLongJobsRunOnlyIfNamed(t *testing.T) {
	all, err := chosenJobs("")
	require.NoError(t, err)
	require.Contains(t, all, busyJob)
	require.NotContains(t, all, spreadJob)
	named, err := chosenJobs(spreadJob)
	require.NoError(t, err)
	require.Equal(t, []string{spreadJob}, named)
}

func TestBusySmoke(t *testing.T) {
	testenv.Exclusive(t)
	b := tiny(t, []string{quorumlockName}, busyJob)
	b.plan.busy.leader, b.plan.busy.holder, b.plan.busy.hold = []int{1}, []int{1}, 100*time.Millisecond
	var err error
	b.built.lean.path, err = os.Executable()
	require.NoError(t, err)
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Empty(t, b.rows.invalid)
	for _, name := range []string{"busy_1_strict_vs_quiet", "busy_1_its_slots_recovered_s", "busy_limit_client"} {
		require.NotNil(t, figureOf(b.rows.figures(), name), name)
	}
}
