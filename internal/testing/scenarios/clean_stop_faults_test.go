package scenarios

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// inUse marks a hold as in use, until finish is called.
func inUse(t *testing.T, h *quorumlock.Hold) (finish func()) {
	_, finish = h.Context(t.Context())
	return finish
}

func openSession(t *testing.T, n *quorumlock.Node) *quorumlock.Session {
	s, err := n.OpenSession(simtest.Soon(t))
	require.NoError(t, err)
	return s
}

// A program exits when Shutdown returns, so the call must wait even if it cannot free the lock.
func TestShutdownWaitsForWorkWithoutAQuorum(t *testing.T) {
	for _, name := range []string{"work", "fast/work"} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				time.AfterFunc(3*time.Second, inUse(t, simtest.Acquired(t, nodes[1], name)))
				start, stopped := time.Now(), stopInBackground(t, nodes[1].Shutdown, time.Minute)
				for id := uint64(2); id <= 5; id++ {
					defer func(stopped <-chan error) { <-stopped }(stopInBackground(t, nodes[id].Shutdown, time.Minute))
				}
				require.NoError(t, <-stopped)
				require.GreaterOrEqual(t, time.Since(start), 3*time.Second)
			})
		})
	}
}

func TestCloseDoesNotShortenTheWaitOfShutdown(t *testing.T) {
	for name, delay := range map[string]time.Duration{"Close has given up": 2 * time.Second, "Close still waits": 0} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
				s := openSession(t, nodes[1])
				h, err := s.Acquire(simtest.Soon(t), "work")
				require.NoError(t, err)
				finish := inUse(t, h)
				closed := stopInBackground(t, s.Close, time.Second)
				simtest.Elapse(delay)

				stopped := stopInBackground(t, nodes[1].Shutdown, 10*ttl)
				require.Error(t, <-closed)
				simtest.Elapse(2 * ttl)
				stopCase{other: nodes[2]}.requireTaken(t, h)
				finish()
				require.NoError(t, <-stopped)
			})
		})
	}
}

func TestEachShutdownKeepsItsOwnDeadline(t *testing.T) {
	simtest.RunWithClients(t, func(t *testing.T, _ *simtest.Sim, _ *simtest.Links, client func() *quorumlock.Node) {
		n := client()
		inUse(t, simtest.Acquired(t, n, "work"))
		inUse(t, simtest.Acquired(t, n, "fast/work"))
		start := time.Now()
		first, second := stopInBackground(t, n.Shutdown, 2*time.Second), stopInBackground(t, n.Shutdown, 2*time.Minute)
		require.Error(t, <-first)
		require.LessOrEqual(t, time.Since(start), 2*time.Second)
		<-second
	})
}

func TestNewClusterKeepsTheLockDelayOfAStoppingHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := locktest.New(t, locktest.Config{Instances: 2, Options: func(o *quorumlock.Options) { o.Logger = testenv.Logger(t) }})
		voters, err := cluster.Voters(simtest.Soon(t))
		require.NoError(t, err)
		holder := cluster.Node(3 - voters[0])
		s := openSession(t, holder)
		h, err := s.Acquire(simtest.Soon(t), "work", quorumlock.LockDelay(time.Minute))
		require.NoError(t, err)
		finish := inUse(t, h)
		stopped := stopInBackground(t, s.Close, time.Hour)

		start := time.Now()
		require.NoError(t, cluster.Crash(voters[0]))
		require.NoError(t, cluster.Remove(simtest.Soon(t), voters[0]))
		_, err = holder.Acquire(testenv.Within(t, 3*time.Minute), "work")
		for quorumlock.Retryable(err) && time.Since(start) < 3*time.Minute { // the default session ends with the old cluster
			_, err = holder.Acquire(testenv.Within(t, 3*time.Minute), "work")
		}
		require.NoError(t, err)
		require.GreaterOrEqual(t, time.Since(start), time.Minute)
		finish()
		<-stopped
	})
}

// The session is closed while its command to open in a second group is still unsent. That command must not count as queued
// any longer, and must be subtracted only once, or the group's last queued command is never sent.
func TestDeferredEndLeavesTheSendQueueIntact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := locktest.New(t, locktest.Config{Replicas: 1, Options: func(o *quorumlock.Options) {
			o.ElectionTimeout, o.SessionTTL, o.Groups, o.Logger = quorumlock.DefaultElectionTimeout, ttl, 2, testenv.Logger(t)
		}})
		client, err := cluster.Client(simtest.Soon(t), quorumlock.Options{SessionTTL: ttl, Logger: testenv.Logger(t)})
		require.NoError(t, err)
		n := client.Node
		busy := simtest.Acquired(t, n, simtest.NameIn(n, 1, "busy"))
		s := openSession(t, n)
		if startsInSecondGroup := (s.ID().Replica+s.ID().Seq)%2 != 0; startsInSecondGroup {
			s = openSession(t, n)
		}
		h, err := s.Acquire(simtest.Soon(t), simtest.NameIn(n, 0, "work"))
		require.NoError(t, err)
		finish := inUse(t, h)
		whileCallsQueueUp := func(f func()) {
			client.Pause()
			for range 40 {
				go func() { _ = busy.SetValue(t.Context(), "x") }()
				simtest.Elapse(time.Millisecond)
			}
			f()
			synctest.Wait()
			client.Heal()
			simtest.Elapse(time.Second)
		}

		var stopped <-chan error
		whileCallsQueueUp(func() {
			go func() { _, _ = s.Acquire(context.Background(), simtest.NameIn(n, 1, "other")) }()
			synctest.Wait()
			stopped = stopInBackground(t, s.Close, time.Minute)
		})
		whileCallsQueueUp(finish)
		require.NoError(t, <-stopped)
		_, err = n.Acquire(testenv.Within(t, time.Second), simtest.NameIn(n, 1, "later"))
		require.NoError(t, err)
	})
}
