package cron

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/locktype"
)

func TestAttemptsAreStoredInOrder(t *testing.T) {
	require.EqualValues(t, math.MinInt64+0x7_0006a, Attempt{Run: 7, Number: 3, State: Died, Deaths: 2}.Tick(), "clusters store this format")
	last := int64(math.MinInt64)
	for _, a := range []Attempt{
		{Run: at(1), State: Failed, Deaths: maxDeaths},
		{Run: at(1), Number: 1, State: Begun, Deaths: 1},
		{Run: at(1), Number: 1, State: Died, Deaths: 2},
		{Run: at(1), Number: 1, State: Failed, Deaths: 1},
		{Run: at(1), Number: 1, State: Requested},
		Attempt{Run: at(1), Number: MaxAttempts, Deaths: maxDeaths}.Ended(Died),
		{Run: at(1) + 1},
	} {
		require.Equal(t, a, parseAttempt(a.Tick()))
		require.Greater(t, a.Tick(), last)
		last = a.Tick()
	}
	require.Negative(t, last)
}

// The daily run of minute 0 has failed. Its latest attempt was recorded at minute 1, and it is minute 2.
func TestRetryPlans(t *testing.T) {
	s := mustSchedule(t, Every(24*time.Hour))
	for name, c := range map[string]struct {
		planner   Planner
		last      Attempt
		clockLead float64
		number    int
		notBefore int64
	}{
		"a record of 21f55865":               {number: 2},
		"a record of 21f55865, at the limit": {planner: Planner{MaxAttempts: 1}},
		"below the limit":                    {planner: Planner{MaxAttempts: 3}, last: Attempt{Number: 2, State: Failed}, number: 3},
		"requested":                          {last: Attempt{Number: 1, State: Requested}},
		"at the limit":                       {planner: Planner{MaxAttempts: 3}, last: Attempt{Number: 3, State: Failed}},
		"too many to count":                  {last: Attempt{Number: MaxAttempts, State: Failed}, number: MaxAttempts},
		"after the deadline":                 {planner: Planner{Deadline: time.Minute}},
		"one death":                          {last: Attempt{Number: 1, State: Died, Deaths: 1}, number: 2},
		"two deaths":                         {last: Attempt{Number: 2, State: Died, Deaths: 2}, number: 3, notBefore: at(6)},
		"three deaths":                       {last: Attempt{Number: 3, State: Died, Deaths: 3}, number: 4, notBefore: at(11)},
		"many deaths":                        {last: Attempt{Number: 9, State: Died, Deaths: maxDeaths}, number: 10, notBefore: at(61)},
		"an error after deaths":              {last: Attempt{Number: 3, State: Failed, Deaths: 2}, number: 4},
		"a death by a wrong clock":           {last: Attempt{Number: 2, State: Died, Deaths: 2}, clockLead: 600, number: 3, notBefore: at(7)},
		"a delay beyond the deadline":        {planner: Planner{Deadline: 5 * time.Minute}, last: Attempt{Number: 2, State: Died, Deaths: 2}},
	} {
		t.Run(name, func(t *testing.T) {
			registers := []locktype.JobInfo{
				{Name: "a", Tick: at(0)},
				{Name: "a" + cronmark.Failed, Tick: at(0), ClaimedAt: Time(at(1))},
				{Name: "a" + cronmark.Schedule, Tick: Registration{at(-1), s.fingerprint(at(-1))}.Tick()},
			}
			if c.last.Number > 0 {
				c.last.Run = at(0)
				registers = append(registers, locktype.JobInfo{Name: "a" + cronmark.Attempt, Tick: c.last.Tick(), ClaimedAt: Time(at(1 + c.clockLead))})
			}
			p, record := c.planner, RecordOf("a", registers, at(2))
			p.Schedule, p.AtLeastOnce, p.Start = s, true, at(2)

			plan, _ := p.Plan(&record, at(2), 0)
			require.Equal(t, c.number, plan.Attempt.Number)
			require.Equal(t, c.notBefore, plan.NotBefore)
			lost, _ := p.FailedForGood(&record, &plan)
			require.Equal(t, c.number == 0, lost == at(0))
		})
	}
}

func TestNewRunsResumeAfterTheBackoffOfDeaths(t *testing.T) {
	s := mustSchedule(t, Every(time.Minute))
	record := RecordOf("a", []locktype.JobInfo{
		{Name: "a", Tick: at(0)},
		{Name: "a" + cronmark.Failed, Tick: at(0)},
		{Name: "a" + cronmark.Attempt, Tick: Attempt{Run: at(0), Number: 1, State: Died, Deaths: 3}.Tick(), ClaimedAt: Time(at(.5))},
		{Name: "a" + cronmark.Schedule, Tick: Registration{at(-1), s.fingerprint(at(-1))}.Tick()},
	}, at(11))
	p := Planner{Schedule: s, AtLeastOnce: true, Start: at(1)}
	plan, _ := p.Plan(&record, at(10), 0)
	require.Equal(t, Plan{Upcoming: s.upcomingAfter(at(0)).Registration, NotBefore: at(10.5)}, plan)
	plan, _ = p.Plan(&record, at(10.5), 0)
	require.Equal(t, Attempt{Run: at(10), Number: 1, Deaths: 3}, plan.Attempt)
	require.EqualValues(t, 9, plan.Missed.Count)
}

func TestOldFailureOfARecordWithoutAttemptsMayHaveBeenRetried(t *testing.T) {
	for atLeastOnce, want := range map[bool]int64{false: at(1), true: 0} {
		p := Planner{Schedule: mustSchedule(t, Every(time.Minute)), AtLeastOnce: atLeastOnce, Start: at(2.5)}
		record := Record{Claimed: tick(2), Succeeded: tick(2), Failed: tick(1), limit: at(7)}
		plan, _ := p.Plan(&record, at(2.5), 0)
		lost, _ := p.FailedForGood(&record, &plan)
		require.Equal(t, want, lost)
	}
}
