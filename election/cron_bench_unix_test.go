//go:build unix

package election_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktest"
)

// meanRunGap is the mean time between two runs in BenchmarkCron. It is the same for any number of jobs. Otherwise a few
// runs would carry the whole cost of an idle cluster, and many jobs would look cheap beside them.
const meanRunGap = 10 * time.Millisecond

// BenchmarkCron measures the processor time of a run, summed over three instances that each call Cron for every job.
// Jobs that are due together share log entries, so it also measures jobs that are spread over their interval.
func BenchmarkCron(b *testing.B) {
	for _, jobs := range []int{100, 10_000} {
		b.Run(fmt.Sprintf("jobs=%d/together", jobs), func(b *testing.B) { benchmarkCron(b, jobs, 0) })
		b.Run(fmt.Sprintf("jobs=%d/spread", jobs), func(b *testing.B) { benchmarkCron(b, jobs, meanRunGap) })
	}
}

// benchmarkCron plans each job later than the previous job by stagger.
func benchmarkCron(b *testing.B, jobs int, stagger time.Duration) {
	cluster := locktest.New(b, locktest.Config{Instances: 3, Options: func(o *quorumlock.Options) {
		o.ElectionTimeout = quorumlock.DefaultElectionTimeout
		o.SessionTTL = quorumlock.DefaultSessionTTL
	}})
	_, err := cluster.Voters(b.Context())
	require.NoError(b, err)
	const idleWindow = 10 * time.Second
	idleCores := processorTimeDuring(b, idleWindow).Seconds() / idleWindow.Seconds()

	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	var runs atomic.Int64
	count := func(context.Context, time.Time, fencing.Token) error {
		runs.Add(1)
		return nil
	}
	quiet := election.Logger(slog.New(slog.DiscardHandler))
	interval := time.Duration(jobs) * meanRunGap
	first := time.Now().Add(2 * time.Second).Truncate(time.Second)
	for i := range jobs {
		name := fmt.Sprint("tenant/", i) // some names are prefixes of others
		schedule := everyFrom{first: first.Add(time.Duration(i) * stagger), interval: interval}
		for _, id := range cluster.Replicas() {
			calls.Go(func() {
				assert.ErrorIs(b, election.Cron(ctx, cluster.Node(id), name, schedule, count, quiet), context.Canceled)
			})
		}
	}

	// The first round creates the records. The window begins just before the second round, and covers whole rounds.
	time.Sleep(time.Until(first.Add(interval - meanRunGap)))
	window := max(interval, 30*time.Second)
	runs.Store(0)
	var used time.Duration
	for b.Loop() {
		used += processorTimeDuring(b, window)
	}
	done := float64(runs.Load())
	require.InEpsilon(b, float64(b.Elapsed()/meanRunGap), done, 0.05, "the cluster must keep up with the schedules")
	idle := idleCores * b.Elapsed().Seconds()
	b.ReportMetric(0, "ns/op") // the schedules decide the elapsed time
	b.ReportMetric(done, "runs")
	b.ReportMetric(1000*used.Seconds()/done, "cpu-ms/run")
	b.ReportMetric(1000*(used.Seconds()-idle)/done, "cpu-ms-above-idle/run")
}

// everyFrom plans a run at first, and then after each interval.
type everyFrom struct {
	first    time.Time
	interval time.Duration
}

func (s everyFrom) Next(t time.Time) time.Time {
	if t.Before(s.first) {
		return s.first
	}
	return s.first.Add(t.Sub(s.first).Truncate(s.interval) + s.interval)
}

// processorTimeDuring waits for d, and returns the processor time that this process has used meanwhile.
func processorTimeDuring(b *testing.B, d time.Duration) time.Duration {
	total := func() time.Duration {
		var usage syscall.Rusage
		require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	before := total()
	time.Sleep(d)
	return total() - before
}
