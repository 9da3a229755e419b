package gocronlock

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"
)

// Three replicas add the job at midnight, and start their schedulers in different minutes.
func TestOneTimeJobRunsOncePerTime(t *testing.T) {
	late, immediately := gocron.WithStartAtGrace(time.Hour), gocron.WithStartAt(gocron.WithStartImmediately())
	for name, c := range map[string]struct {
		option                gocron.JobOption
		planned, starts, runs []int // in minutes
	}{
		"some start late":              {late, []int{10}, []int{0, 11, 12}, []int{10}},
		"all start late":               {late, []int{10}, []int{11, 12, 13}, []int{11}},
		"late for the first of two":    {late, []int{10, 20}, []int{11, 12, 13}, []int{11, 20}},
		"immediately, before the time": {immediately, []int{10}, []int{1, 2, 3}, []int{10}},
		"immediately, after the time":  {immediately, []int{10}, []int{11, 12, 13}, []int{11}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := &runLog{claims: journal{start: time.Now()}}
				var times []time.Time
				var wantClaims []time.Duration
				for _, minute := range c.planned {
					wantClaims = append(wantClaims, time.Duration(minute)*time.Minute)
					times = append(times, time.Now().Add(time.Duration(minute)*time.Minute))
				}
				for _, minute := range c.starts {
					s, err := newScheduler(&l.claims, Options{})
					require.NoError(t, err)
					defer func() { require.NoError(t, s.Shutdown()) }()
					_, err = s.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartDateTimes(times...)), l.task(), gocron.WithName("job"), c.option)
					require.NoError(t, err)
					time.AfterFunc(time.Duration(minute)*time.Minute, s.Start)
				}
				require.Equal(t, wantClaims, l.claims.after(time.Hour))
				require.Equal(t, c.runs, l.minutes)
			})
		})
	}
}
