//go:build unix

package upgradetest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/tests/upgradetest/protocol"
)

// election.Cron exists since 21f55865. Before, a job's whole record was its claimed tick, which TestDirectories checks.
func TestCronRecords(t *testing.T) {
	forReleasesSince(t, r21f55865, func(t *testing.T, old *release) { testCronRecords(t, old, current) })
}

func TestCronRecordsAfterARollback(t *testing.T) {
	t.Parallel()
	testCronRecords(t, current, lastRelease)
}

// testCronRecords lets one version record the runs of election.Cron, and the other version continue the jobs. Each job
// has one planned time, which has passed. AtLeastOnce makes up such a run, so only the record can prevent a repetition.
func testCronRecords(t *testing.T, writer, reader *release) {
	c := newCluster(t, protocol.Replica{Groups: 2}, 1)
	c.start(t, writer)
	c.awaitMaxLevel()
	planned := []int64{time.Now().Add(-time.Minute).UnixMilli()}
	runsOf := func(job protocol.CronJob) []int64 {
		job.Times = planned
		return ask[[]int64](c[0].process, "Cron", job)
	}
	require.Equal(t, planned, runsOf(protocol.CronJob{Name: "succeeded", AtLeastOnce: true}))
	require.Equal(t, planned, runsOf(protocol.CronJob{Name: "failed", AtLeastOnce: true, Fails: true}))

	c[0].restart(t, reader)
	require.Empty(t, runsOf(protocol.CronJob{Name: "succeeded", AtLeastOnce: true}), "a successful run was repeated")
	require.Empty(t, runsOf(protocol.CronJob{Name: "failed"}), "a claimed run was repeated without AtLeastOnce")
	require.Equal(t, planned, runsOf(protocol.CronJob{Name: "failed", AtLeastOnce: true}), "a failed run must be retried")

	log := string(c[0].child.ReadLog())
	require.NotContains(t, log, "schedule has changed", "the recorded schedule was not recognized")
	require.NotContains(t, log, "run failed", "a recorded outcome was not found")
}

// Attempts are stored since afb84e41.
func TestCronAttempts(t *testing.T) { forReleasesSince(t, afb84e41, testCronAttempts) }

// The versions take turns at a run that keeps failing. Each must count the attempts that the other has stored.
func testCronAttempts(t *testing.T, old *release) {
	c := newCluster(t, protocol.Replica{Groups: 2}, 1)
	c.start(t, old)
	c.awaitMaxLevel()
	planned := []int64{time.Now().Add(-time.Minute).UnixMilli()}
	runsWithin := func(maxAttempts int) []int64 {
		job := protocol.CronJob{Name: "failing", Times: planned, AtLeastOnce: true, MaxAttempts: maxAttempts, Fails: true}
		return ask[[]int64](c[0].process, "Cron", job)
	}
	require.Equal(t, planned, runsWithin(1))
	require.Equal(t, planned, runsWithin(2))

	attempts := 2
	for _, version := range []*release{current, lastRelease} {
		c[0].restart(t, version)
		require.Empty(t, runsWithin(attempts), "%s has counted too few attempts", version.name)
		attempts++
		require.Equal(t, planned, runsWithin(attempts), "%s has counted too many attempts", version.name)
	}
}

// The versions take turns at one run. Neither may take the other's mark of an attempt for a claim.
func TestCronInAMixedCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, protocol.Replica{Groups: 2}, 1, 2, 3)
	c.start(t, lastRelease)
	c.awaitMaxLevel()
	c[0].restart(t, current)
	for name, order := range map[string][2]*process{"old first": {c[1].process, c[0].process}, "new first": {c[0].process, c[1].process}} {
		job := protocol.CronJob{Name: name, Times: []int64{time.Now().Add(-time.Minute).UnixMilli()}, AtLeastOnce: true, Fails: true}
		for _, p := range order {
			require.Equal(t, job.Times, ask[[]int64](p, "Cron", job), name)
		}
		job.Fails = false
		require.Equal(t, job.Times, ask[[]int64](order[0], "Cron", job), name)
		for _, p := range order {
			require.Empty(t, ask[[]int64](p, "Cron", job), "%s: a successful run was repeated", name)
		}
	}
	for _, r := range c {
		require.NotContains(t, string(r.child.ReadLog()), "its process died")
	}
}
