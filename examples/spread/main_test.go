package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/exampletest"
)

func TestMain(m *testing.M) {
	if exampletest.IsProgram() || os.Getenv(workerEnv) != "" {
		main() // does not return
	}
	os.Exit(m.Run())
}

// The workers have the default timeouts and mostly wait, so this test may run beside others.
func TestOnlyOneShareMoves(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for 30 s until a new process takes its share")
	}
	t.Parallel()
	output := exampletest.Run(t)

	_, rest, _ := strings.Cut(output, "START worker 4")
	join, kill, _ := strings.Cut(rest, "KILL worker 1")
	require.Equal(t, 3, strings.Count(join, "moves from"))
	require.Equal(t, 3, strings.Count(join, "to worker 4"))
	require.Equal(t, 4, strings.Count(join, "runs 3:"))
	require.Equal(t, 3, strings.Count(kill, "moves from"))
	require.Equal(t, 3, strings.Count(kill, "moves from worker 1"))
	require.Equal(t, 3, strings.Count(kill, "runs 4:"))
	require.Contains(t, kill, "The check HOLDS")
}

func TestUsage(t *testing.T) {
	exampletest.RequireUsageErrors(t, run, exitUsage)
}

func TestAudit(t *testing.T) {
	oak := func(worker, token uint64, second int64) report {
		return report{Tenant: "oak", worker: worker, Token: token, Time: time.Unix(second, 0)}
	}
	for name, c := range map[string]struct {
		starts, stops []report
		want          string
	}{
		"a move":               {starts: []report{oak(1, 7, 1), oak(2, 8, 3)}, stops: []report{oak(1, 7, 2)}},
		"reports out of order": {starts: []report{oak(2, 8, 3), oak(1, 7, 1)}, stops: []report{oak(1, 7, 2)}},
		"an overlap":           {starts: []report{oak(1, 7, 1), oak(2, 8, 3)}, stops: []report{oak(1, 7, 4)}, want: "oak ran in workers 1 and 2 at once"},
		"a term without end":   {starts: []report{oak(1, 7, 1), oak(2, 8, 3)}, want: "oak ran in workers 1 and 2 at once"},
		"an equal token":       {starts: []report{oak(1, 7, 1), oak(2, 7, 3)}, stops: []report{oak(1, 7, 2)}, want: "the token of oak did not grow: 7, then 7"},
	} {
		t.Run(name, func(t *testing.T) {
			h := make(history)
			for _, r := range c.starts {
				h.start(r)
			}
			for _, r := range c.stops {
				h.stop(r)
			}
			if c.want == "" {
				require.NoError(t, h.audit())
			} else {
				require.EqualError(t, h.audit(), c.want)
			}
		})
	}
}

func TestEven(t *testing.T) {
	for name, c := range map[string]struct {
		first, second []string
		want          bool
	}{
		"halves":                     {tenants[:6], tenants[6:], true},
		"a difference of two":        {tenants[:5], tenants[5:], false},
		"one tenant runs nowhere":    {tenants[:5], tenants[6:], false},
		"one nowhere, and one twice": {tenants[1:7], tenants[6:], false},
	} {
		h := make(history)
		for worker, share := range map[uint64][]string{1: c.first, 2: c.second} {
			for _, tenant := range share {
				h.start(report{Tenant: tenant, worker: worker})
			}
		}
		require.Equal(t, c.want, h.even([]uint64{1, 2}), name)
	}
}
