package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// baselineSmoke compares the tree with itself.
func baselineSmoke(t *testing.T) {
	b := tiny(t, []string{quorumlockName}, latencyJob, contendedJob, instancesJob, mixJob, zonesJob)
	b.plan.instanceCallers, b.plan.instanceWaiters = []int{3}, []int{3}
	b.plan.clients, b.plan.rate, b.plan.zoneRate, b.plan.idle = 4, 600, 100, 500*time.Millisecond
	b.plan.baselineRounds = 1
	self, err := os.Executable()
	require.NoError(t, err)
	b.built.lean.path = self
	b.baseline = &baseline{program: self, lean: self}
	b.compareWithBaseline(t.Context())
	for _, m := range b.missing { // a busy machine may complete nothing in a short turn
		require.Contains(t, m.Reason, "was not measured")
	}
	for _, name := range []string{"one_caller_follower_p50", "handoffs", "instances_strict_1", "instances_strict_3", "instances_fast_3"} {
		f := figureOf(b.rows.figures(), name+"_vs_baseline")
		require.NotNil(t, f, name)
		require.Positive(t, f.value, name)
	}
	require.NotNil(t, b.rows.find(key{instancesJob, baselineName, 3, 0, oneLock}))
	require.Len(t, b.rows.of(serviceJob), 3)
}

func TestFigureThatIsOverATenthWorseIsMarked(t *testing.T) {
	// The machine slows down by half in each round, and one turn of the tree stalls.
	turns := func(value string, factor, errors float64) turnFunc {
		speed := 1000.0
		return func(context.Context) (map[string]float64, error) {
			speed /= 2
			if factor != 1 && speed == 250 {
				return map[string]float64{value: 1}, nil
			}
			return map[string]float64{value: speed * factor, "errors": errors}, nil
		}
	}
	for name, c := range map[string]struct {
		value          string
		factor, errors float64
		isWorse        bool
	}{
		"a rate within the tolerance":    {value: "pairs_per_s", factor: 0.91},
		"a lower rate":                   {value: "pairs_per_s", factor: 0.89, isWorse: true},
		"a higher rate":                  {value: "handoffs_per_s", factor: 3},
		"a latency within the tolerance": {value: "p50_ms", factor: 1.09},
		"a higher latency":               {value: "p50_ms", factor: 1.11, isWorse: true},
		"a lower latency":                {value: "p50_ms", factor: 0.5},
		"calls that fail quickly":        {value: "p50_ms", factor: 0.5, errors: 1, isWorse: true},
	} {
		b := &bench{plan: plan{baselineRounds: 5}}
		own := headline{name: "x", values: []comparedValue{{name: c.value}}, turn: turns(c.value, c.factor, c.errors)}
		require.NoError(t, b.alternate(t.Context(), own, headline{turn: turns(c.value, 1, 0)}), name)
		require.InDelta(t, c.factor, figureOf(b.rows.figures(), "x_vs_baseline").value, 1e-9, name)

		var table, asJSON strings.Builder
		b.writeTable(&table)
		require.NoError(t, b.writeJSON(&asJSON))
		require.Equal(t, c.isWorse, strings.Contains(table.String(), "WORSE"), name)
		require.Equal(t, c.isWorse, strings.Contains(asJSON.String(), `{"worse":["x_vs_baseline"]}`), name)
	}
}

func TestDriftOfTheMachineDoesNotMarkAnIdleFigure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		turn := func(context.Context) (map[string]float64, error) {
			time.Sleep(time.Second)
			return map[string]float64{"cpu_percent": 1 / time.Since(began).Seconds()}, nil
		}
		b := &bench{plan: plan{baselineRounds: 3}}
		h := headline{name: "x", values: []comparedValue{{name: "cpu_percent"}}, turn: turn, isIdle: true}
		require.NoError(t, b.alternate(t.Context(), h, h))
		require.InDelta(t, 1, figureOf(b.rows.figures(), "x_vs_baseline").value, 1e-9)
	})
}

func TestFailedComparisonIsNamedAtTheEnd(t *testing.T) {
	for system, isIncomplete := range map[string]bool{baselineName: true, quorumlockName: false} {
		b := &bench{}
		b.miss(contendedJob, system, io.EOF)
		var table strings.Builder
		b.writeTable(&table)
		require.Equal(t, isIncomplete, strings.HasSuffix(table.String(), "INCOMPLETE: see \"Missing\" above\n"), system)
	}
}

func TestBadBaselineEndsTheRunAtOnce(t *testing.T) {
	text := filepath.Join(t.TempDir(), "notes.txt")
	require.NoError(t, os.WriteFile(text, []byte("no program"), 0o600))
	for _, value := range []string{"no-such-revision", "--output=x", t.TempDir(), text} {
		var stderr strings.Builder
		require.Equal(t, exitUsage, run([]string{"-dir", diskDir(t), "-job", contendedJob, "-baseline", value}, io.Discard, &stderr), value)
		require.Contains(t, stderr.String(), value)
	}
}

func TestHandOffsOfSeveralProcesses(t *testing.T) {
	const ms = time.Millisecond
	holds := []holdSpan{{0, ms}, {104 * ms, 105 * ms}, {210 * ms, 211 * ms}, {90 * ms, 99 * ms}, {101 * ms, 101 * ms}}
	values, err := handOffValues(holds, 100*ms, 100*ms)
	require.NoError(t, err)
	require.Equal(t, map[string]float64{"handoffs_per_s": 20, "p50_ms": 3, "p99_ms": 105}, values)

	_, err = handOffValues(append(holds, holdSpan{95 * ms, 96 * ms}), 100*ms, 100*ms)
	require.ErrorContains(t, err, "two callers held the lock at once")
}
