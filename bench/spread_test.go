package main

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// spreadSmoke leaves a spread no time to become even. The balance and the pauses are for the benchmark to judge.
func spreadSmoke(t *testing.T) {
	b := tiny(t, []string{quorumlockName}, spreadJob)
	size := spreadSize{pods: 3, keys: 30, overlap: true}
	b.plan.spread = spreadPlan{sizes: []spreadSize{size}, idle: 100 * time.Millisecond}
	var err error
	b.built.lean.path, err = os.Executable()
	require.NoError(t, err)
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Empty(t, b.rows.invalid)
	for _, system := range []string{spreadName, runsName} {
		for _, event := range []string{firstStart, rollingUpdate} {
			values := b.rows.find(size.row(system, event)).Values
			require.Positive(t, values["entries_per_key"], "%s, %s", system, event)
			require.GreaterOrEqual(t, values["commands_per_key"], 1.0, "%s, %s", system, event)
			require.GreaterOrEqual(t, values["terms_per_key"], 1.0, "%s, %s", system, event)
		}
		require.Positive(t, b.rows.find(size.row(system, failover)).Values["pause_max_ms"], system)
	}
	for _, system := range []string{spreadName, runsName, noKeysName} {
		require.Positive(t, b.rows.find(size.row(system, atRest)).Values["memory_mb"], system)
	}
	for _, name := range []string{"idle_commands", "rolling_update_pause_p50_vs_run", "failover_keys_difference"} {
		require.NotNil(t, figureOf(b.rows.figures(), size.figureName(name)), name)
	}
}

func spreadCostSmoke(t *testing.T) {
	b := tiny(t, []string{quorumlockName}, spreadCostJob)
	b.plan.spread.balance = 0
	b.plan.spreadCost = spreadCostPlan{keys: []int{6, 30}, rounds: 1, restarts: 5 * restartEvery}
	var err error
	b.built.lean.path, err = os.Executable()
	require.NoError(t, err)
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Empty(t, b.rows.invalid)
	require.Greater(t, b.rows.find(key{spreadCostJob, quorumlockName, costPods, 30, ""}).Values["moves"], 5.0, "a third of the keys move")
	for _, value := range []string{"restart_kb", "move_kb"} {
		require.Positive(t, figureOf(b.rows.figures(), "spread_30_"+value+"_vs_small").value, value)
	}
}

// spreadLoadSmoke leaves a spread no time to balance its loads.
func spreadLoadSmoke(t *testing.T) {
	b := tiny(t, []string{quorumlockName}, spreadLoadJob)
	b.plan.spreadLoad = spreadLoadPlan{sizes: []spreadSize{{pods: 2, keys: 30}}, balance: reportInterval, rest: 100 * time.Millisecond, callers: []int{3}, calls: 30}
	var err error
	b.built.lean.path, err = os.Executable()
	require.NoError(t, err)
	b.run(t.Context())
	require.Empty(t, b.missing)
	require.Empty(t, b.rows.invalid)
	values := b.rows.find(key{spreadLoadJob, spreadName, 2, 30, ""}).Values
	require.InDelta(t, 1.66, values["busiest_at_first"], 0.01, "one pod has the 15 heaviest keys")
	require.Contains(t, values, "progress_3_callers_ns")
	for _, name := range []string{"busiest", "balanced_after_s", "rest_moves_percent"} {
		require.NotNil(t, figureOf(b.rows.figures(), "spread_load_30_2_"+name), name)
	}
}

func TestTermHistoryFindsPausesAndOverlaps(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	began := func(key string, second int64) termChange { return termChange{Key: key, Began: true, At: at(second)} }
	var h termHistory
	h.add(2, []termChange{began("moved", 13), began("killed", 27), began("twice", 15)}) // pods report in any order
	h.add(1, []termChange{began("moved", 1), began("killed", 1), began("twice", 1), {Key: "moved", At: at(11)}})
	h.add(3, []termChange{began("stays", 1)})
	h.endAll(1, at(20))

	require.Equal(t, []string{"stays"}, h.running()[3])
	require.Empty(t, h.running()[1])
	require.Equal(t, 7, h.since(at(0)).terms)
	moves := h.since(at(10))
	require.Equal(t, 3, moves.terms)
	require.ElementsMatch(t, []time.Duration{2 * time.Second, 7 * time.Second}, moves.pauses)
	require.Equal(t, 1, moves.overlaps)
}

func TestDescribeCounts(t *testing.T) {
	require.Equal(t, "334, 2 × 333, 0", describeCounts([]int{333, 0, 334, 333}))
}

func TestManyCommandsInFewEntriesMissTheSpreadGoal(t *testing.T) {
	small, large := spreadSize{pods: 3, keys: 1000}, spreadSize{pods: 30, keys: 10_000}
	var rs rows
	for i, size := range []spreadSize{small, large} {
		rs.add(row{Job: spreadJob, System: spreadName, Callers: size.pods, Locks: size.keys, Where: firstStart,
			Values: map[string]float64{"entries_per_key": 0.1, "commands_per_key": float64(1 + i)}})
	}
	entries := figureOf(rs.figures(), "spread_10000_cold_start_entries_vs_small")
	require.True(t, entries.goal.met(entries.value))
	commands := figureOf(rs.figures(), "spread_10000_cold_start_commands_vs_small")
	require.False(t, commands.goal.met(commands.value))
}
