package robfigcron

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/adapters/internal/five"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/locktest"
)

// inBubble runs the test with two replicas of a simulated cluster, at a full 12 s.
func inBubble(t *testing.T, test func(*testing.T, []*quorumlock.Node)) {
	synctest.Test(t, func(t *testing.T) {
		_, install := testcluster.Simulated(t, five.Replicas)
		nodes := testcluster.Locktest(t, locktest.Config{Options: install})
		time.Sleep(time.Until(time.Now().Truncate(12 * time.Second).Add(12 * time.Second)))
		test(t, []*quorumlock.Node{nodes.Node(1), nodes.Node(2)})
	})
}

func TestSingletonHoldsAcrossReplicas(t *testing.T) {
	for singleton, want := range map[bool]int32{false: 1, true: 0} {
		inBubble(t, func(t *testing.T, nodes []*quorumlock.Node) {
			o := Options{Singleton: singleton, OnError: func(_ string, err error) { t.Error(err) }}
			var runs atomic.Int32
			finish := make(chan struct{})
			long := Once(nodes[0], "sweep", cron.Every(time.Second), o)(cron.FuncJob(func() { <-finish; panic("the job fails") }))
			short := Once(nodes[1], "sweep", cron.Every(time.Second), o)(cron.FuncJob(func() { runs.Add(1) }))
			var first sync.WaitGroup
			time.Sleep(time.Second)
			first.Go(cron.Recover(cron.DiscardLogger)(long).Run)
			time.Sleep(time.Second)
			short.Run()
			during := runs.Swap(0)
			close(finish)
			first.Wait()
			require.Equal(t, want, during, "runs beside the first")
			require.EqualValues(t, 1-want, nodes[1].Stats().Jobs["sweep"].Skips)
			time.Sleep(time.Second)
			short.Run()
			require.EqualValues(t, 1, runs.Load(), "runs after the first")
		})
	}
}

func TestEveryRunsOncePerInterval(t *testing.T) {
	every := cron.Every(4 * time.Second)
	for _, schedule := range []cron.Schedule{every, &every} {
		inBubble(t, func(t *testing.T, nodes []*quorumlock.Node) {
			var runs atomic.Int32
			for _, node := range nodes {
				c := cron.New()
				Add(c, node, "bill", schedule, cron.FuncJob(func() { runs.Add(1) }), Options{})
				c.Start()
				defer func() { <-c.Stop().Done() }()
				time.Sleep(time.Second)
			}
			time.Sleep(9 * time.Second)
			require.EqualValues(t, 2, runs.Load(), "%T", schedule)
		})
	}
}

func TestTimesOfAPauseAreNotRun(t *testing.T) {
	inBubble(t, func(t *testing.T, nodes []*quorumlock.Node) {
		schedule, err := cron.NewParser(cron.Second | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow).Parse("*/4 * * * * *")
		require.NoError(t, err)
		var runs atomic.Int32
		crons := []*cron.Cron{cron.New(), cron.New()}
		for i, c := range crons {
			Add(c, nodes[i], "bill", schedule, cron.FuncJob(func() { runs.Add(1) }), Options{})
			c.Start()
			<-c.Stop().Done()
		}
		time.Sleep(9 * time.Second)
		for _, c := range crons {
			c.Start()
			defer func() { <-c.Stop().Done() }()
		}
		time.Sleep(4 * time.Second)
		require.EqualValues(t, 1, runs.Load())
	})
}

func TestSingletonReportsALostLock(t *testing.T) {
	inBubble(t, func(t *testing.T, nodes []*quorumlock.Node) {
		reports := make(chan error, 8)
		o := Options{Singleton: true, OnError: func(_ string, err error) { reports <- err }}
		job := Once(nodes[0], "sweep", cron.Every(time.Second), o)(cron.FuncJob(func() {
			require.NoError(t, nodes[0].Close())
			synctest.Wait()
			require.Len(t, reports, 1, "during the run")
		}))
		time.Sleep(time.Second)
		job.Run()
		require.Len(t, reports, 1)
		require.ErrorIs(t, <-reports, quorumlock.ErrLost)
	})
}
