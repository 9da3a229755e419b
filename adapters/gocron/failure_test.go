package gocronlock

import (
	"bytes"
	"io/fs"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/locktest"
)

func TestFailureEndsOnlyItsRun(t *testing.T) {
	var nilPointer error = (*fs.PathError)(nil) // its methods panic
	var heard atomic.Int32
	listener := gocron.WithEventListeners(gocron.AfterJobRunsWithPanic(func(uuid.UUID, string, any) { heard.Add(1) }))
	for name, c := range map[string]struct {
		fail            func() error
		global          []gocron.JobOption
		reported, heard int
	}{
		"a nil pointer as an error":  {fail: func() error { return nilPointer }},
		"a panic":                    {fail: func() error { panic("a bug") }, reported: 1},
		"a panic with a nil pointer": {fail: func() error { panic(nilPointer) }, reported: 1},
		"a panic, with a listener":   {fail: func() error { panic("a bug") }, global: []gocron.JobOption{listener}, heard: 1},
	} {
		t.Run(name, func(t *testing.T) {
			heard.Store(0)
			var logged bytes.Buffer
			synctest.Test(t, func(t *testing.T) {
				node := locktest.New(t, locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) {
					o.Logger = slog.New(slog.NewTextHandler(&logged, nil))
				}}).Node(1)
				s, err := NewScheduler(node, Options{}, gocron.WithGlobalJobOptions(c.global...))
				require.NoError(t, err)
				defer func() { require.NoError(t, s.Shutdown()) }()
				var runs atomic.Int32
				_, err = s.NewJob(gocron.DurationJob(10*time.Second), gocron.NewTask(func() error {
					if runs.Add(1) == 1 {
						return c.fail()
					}
					return nil
				}), gocron.WithName("job"), gocron.WithSingletonMode(gocron.LimitModeReschedule))
				require.NoError(t, err)
				s.Start()
				time.Sleep(25 * time.Second)
				require.EqualValues(t, 2, runs.Load())
				require.EqualValues(t, c.heard, heard.Load())
				require.EqualValues(t, c.reported, node.Stats().Jobs["job"].Failures)
				require.Equal(t, c.reported == 0, node.Stats().Jobs["job"].LastFailure.IsZero())
			})
			if c.reported > 0 {
				require.Regexp(t, "run failed.*panic: .*failure_test.go", logged.String())
			}
		})
	}
}
