package cron

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/cronmark"
	"github.com/quorumlock/quorumlock/locktype"
)

func at(minutes float64) int64 { return midnight + int64(minutes*minute) }

func tick(minutes float64) locktype.JobInfo { return locktype.JobInfo{Tick: at(minutes)} }

// A process that has seen the run of minute 1 succeed meets another cluster.
func TestPlanOfASurvivor(t *testing.T) {
	s := mustSchedule(t, Every(time.Minute))
	registered := func(minutes float64) Registration { return Registration{at(minutes), s.fingerprint(at(minutes))} }
	for name, c := range map[string]struct {
		atLeastOnce     bool
		record          Record
		now, claimsFrom int64
		run             int64
		missed          uint64
	}{
		"on time":                {now: at(2.01), run: at(2)},
		"late":                   {now: at(2.1), missed: 1},
		"late, at instances":     {now: at(2.5), claimsFrom: at(1.9), run: at(2)},
		"before the founding":    {now: at(3.5), claimsFrom: at(3.1), missed: 2},
		"repeated":               {atLeastOnce: true, now: at(3.5), claimsFrom: at(3.1), run: at(3), missed: 1},
		"known to be done":       {atLeastOnce: true, now: at(1.5), claimsFrom: at(1.4)},
		"only its failure":       {atLeastOnce: true, record: Record{Failed: tick(2)}, now: at(2.5), run: at(2)},
		"only its claim":         {atLeastOnce: true, record: Record{Claimed: locktype.JobInfo{Tick: at(2), Restored: true}}, now: at(2.5), run: at(2)},
		"a newcomer was earlier": {record: Record{Claimed: tick(5), Succeeded: tick(5), Registration: registered(4.5)}, now: at(5.5), missed: 3},
	} {
		t.Run(name, func(t *testing.T) {
			p := Planner{Schedule: s, AtLeastOnce: c.atLeastOnce, Start: at(.5)}
			plan, _ := p.Plan(&Record{Claimed: tick(1), Succeeded: tick(1), Registration: registered(.5), limit: at(6)}, at(1.1), 0)
			require.Equal(t, Plan{Upcoming: s.upcomingAfter(at(1)).Registration}, plan)

			c.record.limit = c.now + 5*minute
			unrecorded := p.Unrecorded(&c.record)
			plan, _ = p.Plan(&c.record, c.now, c.claimsFrom)
			require.Equal(t, c.run, plan.Attempt.Run)
			require.Equal(t, c.missed, unrecorded.Count+plan.Missed.Count)
		})
	}
}

// A process starts at minute 4.5, after an outage.
func TestPlanOfANewProcess(t *testing.T) {
	s := mustSchedule(t, Every(time.Minute))
	record := func(since float64) Record {
		return Record{Claimed: tick(1), Succeeded: tick(1), Registration: Registration{at(since), s.fingerprint(at(since))}}
	}
	for name, c := range map[string]struct {
		record               Record
		claimsFrom, run, due int64
		missed, unknown      uint64
	}{
		"registered":                       {record: record(.5), run: at(4), missed: 2, due: at(2)},
		"registered in the future":         {record: record(1000), run: at(4), missed: 2, due: at(2)},
		"unknown to a young cluster":       {claimsFrom: at(3.5), unknown: 1, due: at(5)},
		"older than its cluster":           {claimsFrom: at(4.4), unknown: 1, due: at(5)},
		"registered in a first deployment": {record: Record{Registration: record(3.5).Registration}, claimsFrom: at(4.4), unknown: 1, due: at(4)},
		"registered in an earlier cluster": {record: Record{Registration: record(3.5).Registration, IsRestored: true}, claimsFrom: at(4.4), missed: 1, due: at(4)},
		"new in an old cluster":            {claimsFrom: at(-60), due: at(5)},
	} {
		t.Run(name, func(t *testing.T) {
			c.record.limit = at(9.5)
			plan, due := (&Planner{Schedule: s, Start: at(4.5)}).Plan(&c.record, at(4.5), c.claimsFrom)
			require.Equal(t, []int64{c.run, c.due}, []int64{plan.Attempt.Run, due})
			require.Equal(t, c.missed, plan.Unexpected.Count+plan.Missed.Count)
			require.Equal(t, c.unknown, plan.Unexpected.Unknown.Count+plan.Missed.Unknown.Count)
			require.Equal(t, c.record.isRegistered(), plan.Registration == Registration{})
		})
	}
}

// The ForgetJob of a release leaves the marks, which can block the job.
func TestMarkWithoutAClaimIsListed(t *testing.T) {
	registers := []locktype.JobInfo{{Name: "a!"}, {Name: "a" + cronmark.Failed, Tick: 7}, {Name: "b" + cronmark.Schedule, Tick: -1}}
	require.Equal(t, []locktype.JobInfo{{Name: "a", Tick: 7, Failed: true}, {Name: "a!"}, {Name: "b"}}, FoldMarks(registers, ""))
}

func TestScheduleIsRegisteredAgainAfterAWithdrawnCanary(t *testing.T) {
	s := mustSchedule(t, Every(time.Minute))
	p := Planner{Schedule: s, Start: at(0)}
	p.Registered(Registration{at(0), s.fingerprint(at(0))}, at(0))
	canary := Registration{at(1), mustSchedule(t, Every(time.Hour)).fingerprint(at(1))}
	for _, run := range []float64{2, 61, 62} {
		plan, _ := p.Plan(&Record{Claimed: tick(run - 1), Succeeded: tick(run - 1), Registration: canary, limit: at(run + 5)}, at(run), 0)
		require.Equal(t, at(run), plan.Attempt.Run)
		require.Equal(t, run == 62, p.matches(plan.Registration))
	}
}
