package locktest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/locktest"
)

// The clock of a bubble stops when its test returns. So a goroutine that outlives Close panics the test with "deadlock",
// even if it only waits for a timer.
func TestCloseLeavesNoGoroutine(t *testing.T) {
	faults := map[string]func(*testing.T, *locktest.Cluster, *locktest.Client){
		"delayed messages": func(_ *testing.T, c *locktest.Cluster, client *locktest.Client) {
			c.Delay(time.Hour)
			c.Duplicate(1)
			client.Delay(time.Hour)
		},
		"cut off": func(_ *testing.T, c *locktest.Cluster, client *locktest.Client) {
			c.Isolate(1)
			c.CutOneWay(2, 3)
			client.Swallow()
		},
		"paused": func(_ *testing.T, c *locktest.Cluster, client *locktest.Client) {
			c.Pause(1)
			client.Pause()
		},
		"crashed": func(t *testing.T, c *locktest.Cluster, _ *locktest.Client) {
			c.FailDisk(1)
			require.NoError(t, c.Crash(2))
		},
		"unfinished Shutdown": func(t *testing.T, c *locktest.Cluster, _ *locktest.Client) {
			c.SlowDisk(1, time.Hour)
			c.Isolate(1)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.Error(t, c.Node(1).Shutdown(ctx))
		},
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			inBothDeployments(t, 3, func(t *testing.T, conf locktest.Config) {
				c, err := locktest.Open(soon(t), conf)
				require.NoError(t, err)
				client, err := c.Client(soon(t), quorumlock.Options{})
				require.NoError(t, err)
				acquire(t, c.Node(1), "held")
				acquire(t, client.Node, "fast/held")
				go func() { _, _ = c.Node(3).Acquire(context.Background(), "held") }()
				synctest.Wait() // the call is under way when the fault begins

				fault(t, c, client)
				time.Sleep(locktest.DefaultElectionTimeout)
				require.NoError(t, c.Close())
			})
		})
	}
}
