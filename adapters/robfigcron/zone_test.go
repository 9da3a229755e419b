package robfigcron_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/adapters/robfigcron"
	"github.com/quorumlock/quorumlock/election"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/locktest"
)

// This also tests election.Cron. A bubble begins in winter, when London's time is UTC.
func TestScheduleMustNotDependOnTheZoneOfTheProcess(t *testing.T) {
	defer func(zone *time.Location) { time.Local = zone }(time.Local)
	for _, c := range []struct {
		zone, spec string
		isRefused  bool
	}{
		{"Europe/Berlin", "0 4 * * *", true},
		{"Europe/Berlin", "@monthly", true},
		{"Europe/Berlin", "CRON_TZ=Local 0 4 * * *", true},
		{"Europe/London", "0 4 * * *", true},
		{"Asia/Kolkata", "0 * * * *", true},
		{"Europe/Berlin", "CRON_TZ=Europe/Berlin 0 4 * * *", false},
		{"Europe/Berlin", "0 * * * *", false},
		{"Asia/Kolkata", "*/5 * * * *", false},
		{"Europe/Berlin", "@every 24h", false},
		{"Etc/UTC", "0 4 * * *", false},
	} {
		t.Run(c.zone+" "+c.spec, func(t *testing.T) {
			process, err := time.LoadLocation(c.zone)
			require.NoError(t, err)
			named, err := time.LoadLocation(c.zone)
			require.NoError(t, err)
			time.Local = process
			schedule, err := cron.ParseStandard(c.spec)
			require.NoError(t, err)
			synctest.Test(t, func(t *testing.T) {
				node, job := locktest.New(t, locktest.Config{Replicas: 1}).Node(1), cron.FuncJob(func() {})
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				err := election.Cron(ctx, node, "report", schedule, func(context.Context, time.Time, fencing.Token) error { return nil })
				add := func() { robfigcron.Add(cron.New(), node, "report", schedule, job, robfigcron.Options{}) }
				wrap := func() { robfigcron.Once(node, "report", schedule, robfigcron.Options{}) }
				if c.isRefused {
					require.ErrorIs(t, err, quorumlock.ErrInvalid)
					require.ErrorContains(t, err, "CRON_TZ=")
					require.Panics(t, add)
					require.Panics(t, wrap)
				} else {
					require.ErrorIs(t, err, context.DeadlineExceeded)
					require.NotPanics(t, add)
					require.NotPanics(t, wrap)
				}
				require.NotPanics(t, func() {
					robfigcron.Add(cron.New(cron.WithLocation(named)), node, "report", schedule, job, robfigcron.Options{})
				})
			})
		})
	}
}
