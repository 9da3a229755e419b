package main

import (
	"os"
	"regexp"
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
func TestRequestsFollowTheHotTenant(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for 25 s until the tenants make room")
	}
	t.Parallel()
	output := exampletest.Run(t)

	shown := regexp.MustCompile(`worker (\d) runs .*oak.*\n(?:.* runs .*\n)*.*POST /events/oak to worker (\d): handled by worker (\d)`).FindAllStringSubmatch(output, -1)
	require.Len(t, shown, 3)
	for _, workers := range shown {
		owner, receiver, handler := workers[1], workers[2], workers[3]
		require.Equal(t, owner, handler)
		require.NotEqual(t, owner, receiver)
	}
	_, rest, _ := strings.Cut(output, "SEND events")
	hot, kill, _ := strings.Cut(rest, "KILL worker")
	require.NotRegexp(t, `oak +moves`, hot)
	require.Regexp(t, `runs [12]: .*oak`, hot)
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
