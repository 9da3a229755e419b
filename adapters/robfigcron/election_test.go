package robfigcron_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	_ "time/tzdata"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktest"
)

// This test of election.Cron is here because the root module does not depend on robfig/cron.
// Berlin's clocks change at 01:00 UTC on both days. The process is down from 00:45 to 01:40 UTC.
func TestElectionCronAcrossDaylightSaving(t *testing.T) {
	spring, autumn := time.Date(2027, 3, 28, 0, 0, 0, 0, time.UTC), time.Date(2027, 10, 31, 0, 0, 0, 0, time.UTC)
	for day, wants := range map[time.Time]map[string][]string{ // the runs in UTC
		spring: {"0 4 * * *": {"02:00"}, "30 2 * * *": nil, "0 * * * *": {"01:00", "02:00", "03:00"}, "30 3 * * *": {"01:30"}},
		autumn: {"0 4 * * *": {"03:00"}, "30 2 * * *": {"00:30", "01:30"}, "0 * * * *": {"01:00", "02:00", "03:00"}, "@every 90m": {"01:30", "03:00"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			<-time.After(time.Until(day))
			node := locktest.New(t, locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) {
				o.ElectionTimeout, o.SessionTTL = 10*time.Second, time.Hour
			}}).Node(1)
			var jobs sync.WaitGroup
			defer jobs.Wait()
			for spec, want := range wants {
				schedule, err := cron.ParseStandard("CRON_TZ=Europe/Berlin " + spec)
				require.NoError(t, err)
				jobs.Go(func() {
					var runs []string
					for _, minutes := range [][2]time.Duration{{10, 45}, {100, 185}} {
						<-time.After(time.Until(day.Add(minutes[0] * time.Minute)))
						ctx, cancel := context.WithDeadline(t.Context(), day.Add(minutes[1]*time.Minute))
						err := election.Cron(ctx, node, spec, schedule, func(_ context.Context, planned time.Time, _ fencing.Token) error {
							runs = append(runs, planned.Format("15:04"))
							return nil
						})
						cancel()
						assert.ErrorIs(t, err, context.DeadlineExceeded)
					}
					assert.Equal(t, want, runs, "%s in %s", spec, day.Month())
				})
			}
		})
	}
}

// robfig plans a run on the wrong day where daylight saving removes midnight, and goes backward in Chatham's repeated hour.
func TestElectionCronAcceptsOddTimeZones(t *testing.T) {
	for spec, start := range map[string]time.Time{
		"CRON_TZ=America/Santiago 0 4 * * 6": time.Date(2027, 8, 20, 0, 0, 0, 0, time.UTC),
		"CRON_TZ=Pacific/Chatham 0 3 * * *":  time.Date(2027, 4, 3, 14, 5, 0, 0, time.UTC),
	} {
		synctest.Test(t, func(t *testing.T) {
			schedule, err := cron.ParseStandard(spec)
			require.NoError(t, err)
			<-time.After(time.Until(start))
			node := locktest.New(t, locktest.Config{Replicas: 1}).Node(1)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			err = election.Cron(ctx, node, "report", schedule, func(context.Context, time.Time, fencing.Token) error { return nil })
			require.ErrorIs(t, err, context.DeadlineExceeded, spec)
		})
	}
}

// An hourly job is moved from minute 50 to minute 10, in a deploy between the two. In UTC, both runs are in the same hour.
func TestElectionCronUsesTheCalendarOfCronTZ(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		india, err := time.LoadLocation("Asia/Kolkata")
		require.NoError(t, err)
		at := func(hour, minute int) time.Time { return time.Date(2000, 1, 1, hour, minute, 0, 0, india) }
		<-time.After(time.Until(at(5, 45)))
		node := locktest.New(t, locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) {
			o.ElectionTimeout, o.SessionTTL = 10*time.Second, time.Hour
		}}).Node(1)
		var runs []string
		runUntil := func(spec string, end time.Time) {
			schedule, err := cron.ParseStandard("CRON_TZ=Asia/Kolkata " + spec)
			require.NoError(t, err)
			ctx, cancel := context.WithDeadline(t.Context(), end)
			defer cancel()
			require.ErrorIs(t, election.Cron(ctx, node, "report", schedule, func(_ context.Context, planned time.Time, _ fencing.Token) error {
				runs = append(runs, planned.In(india).Format("15:04"))
				return nil
			}), context.DeadlineExceeded)
		}
		runUntil("50 * * * *", at(6, 12))
		runUntil("10 * * * *", at(6, 13))
		require.Equal(t, []string{"05:50", "06:10"}, runs)
	})
}
