package asynqlock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hibiken/asynq"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktest"
)

func TestScheduleMustNotDependOnTheZoneOfTheProcess(t *testing.T) {
	defer func(zone *time.Location) { time.Local = zone }(time.Local)
	time.Local = time.FixedZone("CET", 3600)
	for _, c := range []struct {
		zone      *time.Location
		cronspec  string
		isRefused bool
	}{
		{time.Local, "0 4 * * *", true},
		{time.Local, "CRON_TZ=UTC 0 4 * * *", false},
		{time.Local, "@every 24h", false},
		{time.FixedZone("CET", 3600), "0 4 * * *", false},
		{nil, "0 4 * * *", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			node := locktest.New(t, locktest.Config{Replicas: 1}).Node(1)
			s := NewScheduler(node, acceptingRedis{}, Options{Scheduler: asynq.SchedulerOpts{LogLevel: asynq.FatalLevel, Location: c.zone}})
			require.NoError(t, s.Start())
			defer func() { require.NoError(t, s.Shutdown()) }()
			_, err := s.Register("bill", c.cronspec, asynq.NewTask("bill", nil))
			if c.isRefused {
				require.ErrorContains(t, err, "time zone of this process")
			} else {
				require.NoError(t, err, c.cronspec)
			}
		})
	}
}
