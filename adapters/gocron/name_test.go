package gocronlock

import (
	"reflect"
	"runtime"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"
)

type reporter struct{}

func (reporter) report() {}

func report() {}

func newReport() func() { return func() {} }

func TestFunctionLiteralNeedsAName(t *testing.T) {
	s, err := newScheduler(register{}, Options{})
	require.NoError(t, err)
	defer s.Shutdown()
	hourly := gocron.DurationJob(time.Hour)
	nested := func() func() { return func() {} }
	for _, literal := range []func(){func() {}, newReport(), nested()} {
		_, err := s.NewJob(hourly, gocron.NewTask(literal))
		require.ErrorIs(t, err, errUnnamed)
		require.Empty(t, s.Jobs())

		// A job that is deployed already must be able to keep its name.
		j, err := s.NewJob(hourly, gocron.NewTask(literal), gocron.WithName(runtime.FuncForPC(reflect.ValueOf(literal).Pointer()).Name()))
		require.NoError(t, err)
		_, err = s.Update(j.ID(), hourly, gocron.NewTask(literal))
		require.ErrorIs(t, err, errUnnamed)
	}
	for _, declared := range []func(){report, reporter{}.report} {
		_, err := s.NewJob(hourly, gocron.NewTask(declared))
		require.NoError(t, err)
	}
	_, err = s.NewJob(hourly, gocron.NewTask(func() {}), gocron.WithDisabledDistributedJobLocker(true))
	require.NoError(t, err, "no run is claimed")
}
