package robfigcron

import (
	"bytes"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/locktest"
)

// river#791: deploys come more often than the job's interval. A Cron with Once fires as released versions of Add do.
func TestIntervalOutlastsEachProcess(t *testing.T) {
	every := cron.Every(4 * time.Second)
	for _, clock := range []func() time.Time{nil, func() time.Time { return time.Now().Add(-100 * time.Millisecond) }} {
		inBubble(t, func(t *testing.T, nodes []*quorumlock.Node) {
			o := Options{Clock: clock, OnError: func(_ string, err error) { t.Error(err) }}
			time.Sleep(1500 * time.Millisecond)
			old := cron.New()
			old.Schedule(every, Once(nodes[0], "bill", every, o)(cron.FuncJob(func() { t.Error("the unaligned Cron ran the job") })))
			old.Start()
			var runs atomic.Int32
			for _, schedule := range []cron.Schedule{every, every, &every} {
				c := cron.New()
				Add(c, nodes[1], "bill", schedule, cron.FuncJob(func() { runs.Add(1) }), o)
				c.Start()
				time.Sleep(3 * time.Second)
				<-c.Stop().Done()
			}
			<-old.Stop().Done()
			require.EqualValues(t, 2, runs.Load())
		})
	}
}

// warningCounter counts the log lines that recommend Add.
type warningCounter struct{ atomic.Int32 }

func (w *warningCounter) Write(line []byte) (int, error) {
	w.Add(int32(bytes.Count(line, []byte("use robfigcron.Add"))))
	return len(line), nil
}

func TestOnceWarnsOfAnInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var warnings warningCounter
		node := locktest.New(t, locktest.Config{Instances: 1, Options: func(o *quorumlock.Options) {
			o.Logger = slog.New(slog.NewTextHandler(&warnings, nil))
		}}).Node(1)
		Add(cron.New(), node, "bill", cron.Every(time.Hour), cron.FuncJob(func() {}), Options{})
		synctest.Wait()
		require.Zero(t, warnings.Load())
		Once(node, "bill", cron.Every(time.Hour), Options{})
		synctest.Wait()
		require.EqualValues(t, 1, warnings.Load())
	})
}

func TestIntervalMustBePositive(t *testing.T) {
	require.PanicsWithValue(t, "robfigcron: the interval is 0s, and must be positive", func() {
		Add(cron.New(), nil, "bill", cron.ConstantDelaySchedule{}, cron.FuncJob(func() {}), Options{})
	})
}

func TestLostRunsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		time.Sleep(24 * time.Hour)
		node := locktest.New(t, locktest.Config{Instances: 1}).Node(1)
		var reports []error
		wrap := Once(node, "bill", cron.Every(time.Hour), Options{
			Clock: func() time.Time { return now }, OnError: func(_ string, err error) { reports = append(reports, err) },
		})
		job := cron.FuncJob(func() { t.Error("the job ran") })
		a, b := wrap(job), wrap(job)
		fire := func(j cron.Job, after time.Duration, want ...string) {
			reports, now = nil, now.Add(after)
			j.Run()
			require.Len(t, reports, len(want))
			for i := range want {
				require.ErrorContains(t, reports[i], want[i])
			}
		}
		const skipped = "before this cluster began"
		fire(a, 2*time.Hour, "missed the runs from 2000-01-01T01:00:00Z until before 2000-01-01T02:00:00Z", skipped)
		fire(b, time.Hour, skipped) // the times that b passes over are in the register
		fire(a, 3*time.Hour, "missed the runs from 2000-01-01T04:00:00Z until before 2000-01-01T06:00:00Z", skipped)
	})
}

// The package comment gives these two ways to read an entry's interval.
func TestEntryTellsItsInterval(t *testing.T) {
	inBubble(t, func(t *testing.T, nodes []*quorumlock.Node) {
		every, job := cron.Every(time.Hour), cron.FuncJob(func() {})
		c := cron.New()

		entry := c.Entry(Add(c, nodes[0], "added", every, job, Options{}))
		next := entry.Schedule.Next(time.Now())
		require.Equal(t, time.Hour, entry.Schedule.Next(next).Sub(next))

		entry = c.Entry(c.Schedule(every, Once(nodes[0], "wrapped", every, Options{})(job)))
		require.Equal(t, every, entry.Schedule)
	})
}
