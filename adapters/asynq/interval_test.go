package asynqlock

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/locktest"
)

// acceptingRedis lets every command succeed without a socket, which would stop simulated time.
type acceptingRedis struct{}

func (r acceptingRedis) MakeRedisClient() any {
	c := redis.NewClient(&redis.Options{Addr: "127.0.0.1:0"}) // go-redis would resolve a name
	c.AddHook(r)
	return c
}

func (acceptingRedis) DialHook(redis.DialHook) redis.DialHook {
	return func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
}

func (acceptingRedis) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(context.Context, []redis.Cmder) error { return nil }
}

func (acceptingRedis) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(_ context.Context, cmd redis.Cmder) error {
		if script, ok := cmd.(*redis.Cmd); ok {
			script.SetVal(int64(1))
		}
		return nil
	}
}

// runBriefly runs a scheduler for three seconds, with a task that was registered age ago. It returns the IDs and errors
// that PostEnqueueFunc got.
func runBriefly(t *testing.T, node *quorumlock.Node, cronspec string, age time.Duration) (results []string) {
	s := NewScheduler(node, acceptingRedis{}, Options{
		Clock: func() time.Time { return time.Now().Add(-age) },
		Scheduler: asynq.SchedulerOpts{LogLevel: asynq.FatalLevel, PostEnqueueFunc: func(info *asynq.TaskInfo, err error) {
			if err != nil {
				results = append(results, err.Error())
			} else {
				results = append(results, info.ID)
			}
		}},
	})
	_, err := s.Register("bill", cronspec, asynq.NewTask("bill", nil))
	require.NoError(t, err)
	age = 0
	require.NoError(t, s.Start())
	time.Sleep(3 * time.Second)
	require.NoError(t, s.Shutdown())
	return results
}

// river#791: deploys come more often than the task's interval.
func TestIntervalOutlastsEachProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := locktest.New(t, locktest.Config{Instances: 1}).Node(1)
		zero := time.Now().Truncate(4 * time.Second).Add(4 * time.Second)
		time.Sleep(time.Until(zero) + 500*time.Millisecond)
		var results []string
		for range 3 {
			results = append(results, runBriefly(t, node, "@every 4s", 0)...)
		}
		require.Equal(t, []string{TaskID("bill", zero.Add(4*time.Second)), TaskID("bill", zero.Add(8*time.Second))}, results)
	})
}

func TestLostTasksAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(150 * time.Minute)
		results := runBriefly(t, locktest.New(t, locktest.Config{Instances: 1}).Node(1), "@hourly", 2*time.Hour)
		require.Len(t, results, 2)
		require.Contains(t, results[0], "missed the runs from 2000-01-01T01:00:00Z until before 2000-01-01T02:00:00Z")
		require.Contains(t, results[1], "before this cluster began")
	})
}
