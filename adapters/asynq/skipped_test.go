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

	"github.com/quorumlock/quorumlock/locktest"
)

// failingRedis fails every command without a socket.
type failingRedis struct{ acceptingRedis }

func (r failingRedis) MakeRedisClient() any {
	c := redis.NewClient(&redis.Options{Addr: "127.0.0.1:0"})
	c.AddHook(r)
	return c
}

func (failingRedis) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(context.Context, redis.Cmder) error { return net.ErrClosed }
}

func TestTaskThatRedisRefusesIsCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := locktest.New(t, locktest.Config{Instances: 1}).Node(1)
		s := NewScheduler(node, failingRedis{}, Options{Scheduler: asynq.SchedulerOpts{LogLevel: asynq.FatalLevel}})
		_, err := s.Register("bill", "@every 15s", asynq.NewTask("bill", nil))
		require.NoError(t, err)
		require.NoError(t, s.Start())
		time.Sleep(35 * time.Second)
		require.NoError(t, s.Shutdown())
		require.EqualValues(t, 1, node.Stats().Jobs["bill"].Skips, "the shutdown interrupts the second task, which is no skip")
	})
}

// The tasks of 8 s and 12 s fall into the outage, and the leader catches up only on the last.
func TestTaskLostInAnOutageIsCounted(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	synctest.Test(t, func(t *testing.T) {
		zero := time.Now()
		until := func(d time.Duration) { time.Sleep(time.Until(zero.Add(d))) }
		c := locktest.New(t, locktest.Config{Instances: 3})
		s := NewScheduler(c.Node(1), acceptingRedis{}, Options{CatchUp: time.Second})
		_, err := s.Register("bill", "@every 4s", asynq.NewTask("bill", nil))
		require.NoError(t, err)
		require.NoError(t, s.Start())
		until(4500 * time.Millisecond)
		c.Isolate(1, 2, 3)
		until(12 * time.Second)
		c.Heal()
		until(21 * time.Second)
		require.NoError(t, s.Shutdown())
		require.EqualValues(t, 1, c.Node(1).Stats().Jobs["bill"].Skips)
	})
}
