package work

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/jobs/cron"
	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// The history knows that the run at 10 was skipped, and that the first attempt of the run at 20 has failed.
func TestRevise(t *testing.T) {
	unchanged, uncertain, madeUp := Runs{10, 20, false}, Runs{10, 20, true}, Runs{10, 10, false}
	for name, c := range map[string]struct {
		attempt              cron.Attempt
		succeeded, skippedAt int64
		want                 Runs
	}{
		"no retry":                       {attempt: cron.Attempt{Run: 20, Number: 1, State: cron.Failed}, succeeded: 30, want: unchanged},
		"at most once":                   {succeeded: 30, want: unchanged},
		"a late success":                 {succeeded: 20, want: madeUp},
		"a retry in progress":            {attempt: cron.Attempt{Run: 20, Number: 2}, want: uncertain},
		"a retry has succeeded":          {attempt: cron.Attempt{Run: 20, Number: 2}, succeeded: 20, want: madeUp},
		"a retry without an outcome":     {attempt: cron.Attempt{Run: 20, Number: 2}, succeeded: 30, want: uncertain},
		"a retry has died":               {attempt: cron.Attempt{Run: 20, Number: 2, State: cron.Died}, succeeded: 30, want: uncertain},
		"a retry may have lost the lock": {attempt: cron.Attempt{Run: 20, Number: 2, State: cron.Failed}, want: uncertain},
		"a later run has failed":         {attempt: cron.Attempt{Run: 30, Number: 1, State: cron.Failed}, want: uncertain},
		"an unknown skip":                {attempt: cron.Attempt{Run: 30, State: cron.Failed}, skippedAt: 21, want: uncertain},
		"a known skip":                   {attempt: cron.Attempt{Run: 30, State: cron.Failed}, skippedAt: 35, succeeded: 40, want: unchanged},
	} {
		t.Run(name, func(t *testing.T) {
			shared := []Runs{unchanged}
			h := History{Failure: RunFailure{Previous: 10, Planned: 20, Next: 30, Attempt: 1}, Skips: Skips{At: c.skippedAt}, Missed: shared}
			record := cron.Record{Attempt: c.attempt}
			record.Succeeded.Tick = c.succeeded
			h.Revise(&record)
			require.Equal(t, []Runs{c.want}, h.Missed)
			require.Equal(t, c.want == madeUp, h.Failure.IsMadeUp)
			require.Equal(t, []Runs{unchanged}, shared)
		})
	}
}

func TestSkippedRunThatWasAttemptedMayHaveRun(t *testing.T) {
	for _, succeeded := range []int64{0, 20, 30} {
		h := History{Skips: Skips{At: 25}, Missed: []Runs{{5, 5, false}, {20, 20, false}}}
		record := cron.Record{Attempt: cron.Attempt{Run: 20, Number: 1}}
		record.Succeeded.Tick = succeeded
		h.Revise(&record)
		require.Equal(t, []Runs{{5, 5, false}, {20, 20, true}}, h.Missed)
	}
}

func TestFullHistoryFitsAValue(t *testing.T) {
	const at = 9_999_999_999_999
	text := strings.Repeat("x", 2*wire.MaxValue)
	h := History{
		Version: math.MaxInt32, Epoch: math.MaxInt32, SucceededAt: at,
		Failure: RunFailure{Planned: at, Attempt: cron.MaxAttempts, At: at, Owner: text, Error: text, IsMadeUp: true, Previous: at, Next: at},
		Skips:   Skips{Count: math.MaxInt32, At: at, Cause: text},
		Missed:  slices.Repeat([]Runs{{at, at, true}}, maxMissed),
		Request: RequestedRun{Number: math.MaxInt32, Outcome: Succeeded, MakesUp: true, Planned: at, By: text, Owner: text, Token: math.MaxUint64, At: at, Error: text},
	}
	require.LessOrEqual(t, len(h.Encode()), wire.MaxValue)
}
