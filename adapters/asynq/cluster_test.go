package asynqlock

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hibiken/asynq"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/adapters/internal/five"
	"github.com/quorumlock/quorumlock/adapters/internal/once"
	"github.com/quorumlock/quorumlock/internal/testing/redistest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// speed is how fast the replicas' clocks run, so that a test sees more ticks.
const speed = 2

// startServer processes tasks at once, and asynq forgets them: so their ids alone
// keep nobody from enqueuing them again. It notes for when they were planned.
func startServer(t *testing.T, redis asynq.RedisClientOpt, ledger *five.Ledger) {
	t.Helper()
	server := asynq.NewServer(redis, asynq.Config{Concurrency: 4, LogLevel: asynq.FatalLevel, TaskCheckInterval: 50 * time.Millisecond})
	require.NoError(t, server.Start(asynq.HandlerFunc(func(ctx context.Context, task *asynq.Task) error {
		id, _ := asynq.GetTaskID(ctx)
		name, at, _ := strings.Cut(id, "@")
		planned, err := time.Parse(time.RFC3339Nano, at)
		if err != nil || name != task.Type() {
			t.Errorf("task %s has the id %q", task.Type(), id)
		}
		ledger.Ran(task.Type(), planned, 0)
		return nil
	})))
	t.Cleanup(server.Shutdown)
}

// Five schedulers, clocks that are up to 4 s apart, tasks that take no time; the
// leader of the log dies while a tick is being claimed, and later the one that leads
// the schedulers, while it claims.
func TestOneTaskPerPlannedTime(t *testing.T) {
	t.Parallel()
	const ticks = 16
	redis := asynq.RedisClientOpt{Addr: redistest.Start(t).Address}
	ctx, cancel := context.WithTimeout(t.Context(), testenv.Patience)
	defer cancel()
	nodes := testcluster.Locktest(t, locktest.Config{Options: func(o *quorumlock.Options) { o.SessionTTL = 1500 * time.Millisecond }}) // or the next would lead late
	killer, ledger := five.NewKiller(nodes, 5, time.Second/speed), five.NewLedger()
	startServer(t, redis, ledger)
	jobs := map[string]time.Duration{"one": time.Second, "two": 2 * time.Second}
	var led [five.Replicas]atomic.Bool
	// A new leader catches up only on times after its own Register. So all register at the same reading of their clocks.
	// Otherwise a leader with a slow clock could leave a time behind that precedes the start of a successor with a fast one.
	clocks := five.Clocks(speed)
	registeredAt := clocks[five.Replicas-1].Now()
	for i, clock := range clocks {
		var registered atomic.Bool
		now := func() time.Time {
			if !registered.Load() {
				return registeredAt
			}
			return clock.Now()
		}
		lead := func(onElected func()) *once.Leader {
			return once.Lead(nodes.Node(uint64(i+1)), "scheduler", func() { led[i].Store(true); onElected() })
		}
		o := Options{Clock: now, Scheduler: asynq.SchedulerOpts{LogLevel: asynq.FatalLevel}}
		s := newScheduler(killer.Register(i), redis, o, lead)
		for name, interval := range jobs {
			_, err := s.Register(name, "@every "+interval.String(), asynq.NewTask(name, nil))
			require.NoError(t, err)
		}
		registered.Store(true)
		require.NoError(t, s.Start())
		defer func() { _ = s.Shutdown() }()
	}
	for job, step := range jobs {
		require.NoError(t, ledger.Await(ctx, job, int(ticks*time.Second/step), step))
	}
	killed, lost := killer.Killed()
	led2 := 0
	for i := range led {
		if led[i].Load() {
			led2++
		}
	}
	t.Logf("killed %v, claims of %v died with them; %d replicas led", killed, lost, led2)
	require.Len(t, killed, 2)
	require.Greater(t, led2, 1)
	for job, step := range jobs {
		require.Empty(t, ledger.Check(ctx, job, int(ticks*time.Second/step), step, lost))
	}
	inspector := asynq.NewInspector(redis)
	defer inspector.Close()
	for name, tasks := range map[string]func(string, ...asynq.ListOption) ([]*asynq.TaskInfo, error){
		"archived": inspector.ListArchivedTasks, "retry": inspector.ListRetryTasks, "scheduled": inspector.ListScheduledTasks,
	} {
		left, err := tasks("default")
		require.NoError(t, err)
		require.Empty(t, left, fmt.Sprint(name, ": the stand-ins are never enqueued"))
	}
}
