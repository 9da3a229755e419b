package locktest_test

import (
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// inBothDeployments runs a test in a bubble, once for replicas and once for instances.
func inBothDeployments(t *testing.T, size int, test func(*testing.T, locktest.Config)) {
	for name, conf := range map[string]locktest.Config{"replicas": {Replicas: size}, "instances": {Instances: size}} {
		inBubble(t, name, func(t *testing.T) { test(t, conf) })
	}
}

func inBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

// Holders and the leader must count leases by the same clock, which is the bubble's.
func TestLeasesFollowSimulatedTime(t *testing.T) {
	t.Parallel()
	inBothDeployments(t, 3, func(t *testing.T, conf locktest.Config) {
		c := locktest.New(t, conf)
		client, err := c.Client(soon(t), quorumlock.Options{})
		require.NoError(t, err)
		holds := []*quorumlock.Hold{acquire(t, c.Node(1), "node"), acquire(t, client.Node, "client")}
		time.Sleep(time.Duration(testenv.Sized(t, 10, 2)) * locktest.DefaultSessionTTL)
		for _, h := range holds {
			require.NoError(t, h.Validate(soon(t)), h.Name())
		}
		c.Isolate(1)
		client.Cut()
		time.Sleep(locktest.DefaultSessionTTL)
		for _, h := range holds {
			require.ErrorIs(t, h.Err(), quorumlock.ErrLost, h.Name())
		}
	})
}

func TestClientFaults(t *testing.T) {
	t.Parallel()
	inBothDeployments(t, 1, func(t *testing.T, conf locktest.Config) {
		c := locktest.New(t, conf)
		for name, fault := range map[string]func(*locktest.Client){
			"Cut":       func(c *locktest.Client) { c.Cut() },
			"Swallow":   (*locktest.Client).Swallow,
			"Pause":     (*locktest.Client).Pause,
			"Delay":     func(c *locktest.Client) { c.Delay(locktest.DefaultSessionTTL) },
			"MoveClock": func(c *locktest.Client) { c.MoveClock(time.Hour) },
			"ClockRate": func(c *locktest.Client) { c.ClockRate(1000) },
		} {
			client, err := c.Client(soon(t), quorumlock.Options{})
			require.NoError(t, err)
			held := acquire(t, client.Node, name)
			fault(client)
			require.Greater(t, acquire(t, c.Node(1), name).Token(), held.Token(), name)
			require.ErrorIs(t, held.Err(), quorumlock.ErrLost, name)
			c.Heal()
			acquireAnew(t, client.Node, "after "+name)
		}
	})
}

// A call that waited for a mutex, while another waits for a slow disk, would stop the bubble's clock for good.
func TestConcurrentCallsLetTimePass(t *testing.T) {
	t.Parallel()
	inBothDeployments(t, 3, func(t *testing.T, conf locktest.Config) {
		conf.Options = func(o *quorumlock.Options) { o.Groups = testenv.Sized(t, 2, 1) }
		c := locktest.New(t, conf)
		acquire(t, c.Node(1), "x")
		c.SlowDisk(1, 200*time.Millisecond)
		var calls sync.WaitGroup
		for range 2 {
			calls.Go(func() { assert.NoError(t, c.Restart(1)) })
			calls.Go(func() { assert.NoError(t, c.Crash(1)) })
			calls.Go(func() { c.FailDisk(1) })
		}
		calls.Wait()
		require.NoError(t, c.Restart(1))
		acquire(t, c.Node(1), "x")
		c.Pause(2)
		for range 2 {
			calls.Go(func() { assert.NoError(t, c.Close()) })
		}
		calls.Wait()
	})
}

// The engine's logger is global. If it called the handler of one bubble from another, the runtime would end the process.
func TestParallelBubblesKeepTheirLogsApart(t *testing.T) {
	var tests sync.WaitGroup
	defer tests.Wait()
	for range 3 {
		tests.Go(func() {
			t.Run("", func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					hook := testenv.NewHook() // it sends on a channel of this bubble
					hook.Set(func() {})
					c := newSimulatedCluster(t, locktest.Config{Replicas: 3, Options: func(o *quorumlock.Options) {
						o.Logger = slog.New(testenv.HookHandler{OnEnabled: hook, OnHandle: hook})
					}})
					acquire(t, c.Node(1), "x")
					require.NotEmpty(t, hook.Called)
				})
			})
		})
	}
}
