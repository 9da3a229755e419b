package locktest_test

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/probe"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
	"github.com/quorumlock/quorumlock/locktest"
)

// A stalledReplica is one whose sync hangs, in a cluster that goes on without it.
type stalledReplica struct {
	cluster *locktest.Cluster
	id      uint64
	node    *quorumlock.Node
	other   *quorumlock.Node
	hold    *quorumlock.Hold // taken before the stall
	options quorumlock.Options
	log     *logBuffer
}

type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// runStalled runs a test once with the leader's disk stalled, and once with a follower's.
func runStalled(t *testing.T, test func(t *testing.T, r *stalledReplica)) {
	for role, offset := range map[string]uint64{"leader": 0, "follower": 1} {
		t.Run(role, func(t *testing.T) {
			if offset > 0 {
				testenv.SkipSlow(t)
			}
			synctest.Test(t, func(t *testing.T) {
				var (
					logs    [6]logBuffer
					options [6]quorumlock.Options
				)
				c := newSimulatedCluster(t, locktest.Config{Options: func(o *quorumlock.Options) {
					productionTimeouts(o)
					o.Logger = slog.New(slog.NewTextHandler(&logs[o.ReplicaID], nil))
					options[o.ReplicaID] = *o
				}})
				leader, err := c.Leader(soon(t))
				require.NoError(t, err)
				id := (leader+offset-1)%5 + 1
				r := &stalledReplica{cluster: c, id: id, node: c.Node(id), other: c.Node(id%5 + 1), options: options[id], log: &logs[id]}
				r.hold, err = r.node.Acquire(soon(t), "held")
				require.NoError(t, err)
				c.SlowDisk(id, time.Hour)
				_, err = r.other.Acquire(soon(t), "written")
				require.NoError(t, err)
				test(t, r)
			})
		})
	}
}

func TestShutdownKeepsItsDeadlineOnAStalledDisk(t *testing.T) {
	t.Parallel()
	runStalled(t, func(t *testing.T, r *stalledReplica) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begun := time.Now()
		err := r.node.Shutdown(ctx)
		require.Equal(t, time.Second, time.Since(begun))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "a write to its disk has not completed")
		require.Error(t, r.hold.Err())
		require.ErrorIs(t, r.node.Status().Err, quorumlock.ErrClosed)

		time.Sleep(time.Second)
		probe.Install(&r.options, &lab.Hardware{Listen: lab.NewNetwork(1).Listen, Disk: lab.NewDisk()})
		probe.AllowSimulatedNetwork(&r.options)
		_, err = quorumlock.Open(r.options)
		require.ErrorContains(t, err, "is in use by this process")

		begun = time.Now()
		time.AfterFunc(time.Minute, func() { r.cluster.SlowDisk(r.id, 0) })
		assert.NoError(t, r.node.Close())
		require.GreaterOrEqual(t, time.Since(begun), time.Minute, "Close waits for the disk")
		require.NoError(t, r.cluster.Restart(r.id))
		require.NoError(t, r.cluster.Node(r.id).Ready(soon(t)))
	})
}

func TestShutdownAfterItsDeadlineStopsAHealthyReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimulatedCluster(t, locktest.Config{Options: productionTimeouts})
		c.SlowDisk(1, 20*time.Millisecond)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.NoError(t, c.Node(1).Shutdown(ctx))
		begun := time.Now()
		require.NoError(t, c.Node(1).Close())
		require.Zero(t, time.Since(begun))
	})
}

func TestStatusNamesAStalledDisk(t *testing.T) {
	t.Parallel()
	runStalled(t, func(t *testing.T, r *stalledReplica) {
		for waited := time.Duration(0); waited < 10*time.Second; waited += 100 * time.Millisecond {
			if s := r.node.Status(); s.Health.Level != quorumlock.HealthOK || waited > 2*time.Second {
				require.Contains(t, s.Health.Summary, "the disk of this replica is stalled")
				require.Contains(t, strings.Join(s.Warnings, "\n"), r.options.Dir)
				require.False(t, s.Ready)
				own := slices.IndexFunc(s.Health.Replicas, func(v quorumlock.ReplicaHealth) bool { return v.ID == r.id })
				require.False(t, s.Health.Replicas[own].Reachable)
			}
			time.Sleep(100 * time.Millisecond)
		}
		require.Contains(t, r.log.String(), "the disk of this replica is stalled: a write has not completed")
		require.NotContains(t, r.log.String(), "unreachable")
		require.Equal(t, quorumlock.HealthDegraded, r.other.Status().Health.Level)
		require.Contains(t, r.other.Status().Health.Summary, "its disk is stalled")

		r.cluster.SlowDisk(r.id, 0)
		time.Sleep(5 * time.Second)
		require.Equal(t, quorumlock.HealthOK, r.node.Status().Health.Level)
		require.Equal(t, quorumlock.HealthOK, r.other.Status().Health.Level)
		require.Contains(t, r.log.String(), "no longer stalled")
	})
}
