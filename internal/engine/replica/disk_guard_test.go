package replica

import (
	"context"
	"flag"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/statemachine"
	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

var faultStride = flag.Int("fault-stride", 113, "TestDisposableReplicaSurvivesDiskFaults fails every n-th file operation; 1 tries all")

// newDisposableReplicas prepares n replicas that call inject before each operation on their logs and snapshots.
func newDisposableReplicas(t *testing.T, n int, inject func(id uint64) error) *replicas {
	c := newSimulatedReplicas(t, n, snapshotEvery(5))
	for id := range c.options {
		c.change(id, func(o *Config) {
			o.Deployment, o.OnFatal = raft.WithDiscover, func(err error) { t.Error("OnFatal:", err) }
			o.WrapFiles = func(fs vfs.FS) vfs.FS { return lab.InjectErrors(fs, func() error { return inject(id) }) }
			o.Disk, o.SegmentSize = o.WrapFiles(lab.NewDisk()), 4<<10
		})
	}
	return c
}

func (r *testReplica) proposeOnce(cmd string) error {
	ctx, cancel := context.WithTimeout(context.Background(), electionTimeout)
	defer cancel()
	return r.Propose(ctx, []byte(cmd))
}

// proposeSome fills a few segments and snapshots, unless a proposal fails.
func (r *testReplica) proposeSome() {
	for i := 0; i < 12 && r.proposeOnce(fmt.Sprintf("%0600d", i)) == nil; i++ {
		synctest.Wait()
	}
}

func TestFailedWriteCommitsNothing(t *testing.T) {
	for _, tt := range []struct {
		name     string
		replicas int
		follower bool
	}{{"sole voter", 1, false}, {"leader", 2, false}, {"follower", 2, true}} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disks := map[uint64]*lab.FailingDisk{1: lab.NewFailingDisk(vfs.Default), 2: lab.NewFailingDisk(vfs.Default)}
				c := newSimulatedReplicas(t, tt.replicas)
				for id := range c.options {
					c.change(id, func(o *Config) { o.Deployment, o.Disk = raft.WithDiscover, disks[id] })
				}
				c.openAll()
				victim := c.leader()
				leader := c.running[victim]
				if tt.follower {
					victim = 3 - victim
				}
				require.NoError(t, leader.proposeOnce("before"))
				c.settle()
				disks[victim].Fail(syscall.ENOSPC)
				require.Error(t, leader.proposeOnce("unwritten"))
				require.Len(t, c.running[victim].refused, 1)
				require.ErrorIs(t, <-c.running[victim].refused, syscall.ENOSPC)
				disks[victim].Repair()
				time.Sleep(5 * electionTimeout)
				for id, r := range c.running {
					require.False(t, r.InContact())
					c.close(id)
					require.Equal(t, []string{"before"}, r.snapshotOfList())
				}
			})
		})
	}
}

// A worker that was applying when its shard stopped may still take the entries of the failed write from the queue.
func TestDroppedWriteIsNotApplied(t *testing.T) {
	m, guard := newListMachine(), &diskGuard{stopped: make(chan struct{})}
	f := &fsm{machine: m, guard: guard, onApplied: func([]uint64, raft.Demand) {}}
	guard.failed.Store(true)
	_, err := f.Update([]statemachine.Entry{{Index: 1, Cmd: append(make([]byte, proposalIDLen), "durable"...)}}) // a read may be waiting for it
	require.NoError(t, err)
	close(guard.stopped)
	_, err = f.Update([]statemachine.Entry{{Index: 2, Cmd: append(make([]byte, proposalIDLen), "dropped"...)}})
	require.NoError(t, err)
	require.Equal(t, []string{"durable"}, m.snapshotOfList())
}

// A diskFault returns the result of an operation, given the replica's directory and how many faults came before.
type diskFault func(dir string, earlier int64) error

func TestDisposableReplicaSurvivesDiskFaults(t *testing.T) {
	offset := 0
	for _, role := range []string{"alone", "sender", "receiver"} {
		for _, tt := range []struct {
			name  string
			fault diskFault
		}{
			{"lasting", func(string, int64) error { return syscall.EROFS }},
			{"once", func(_ string, earlier int64) error { return map[int64]error{0: syscall.EIO}[earlier] }},
			{"removed", func(dir string, _ int64) error { _ = os.RemoveAll(dir); return nil }},
		} {
			offset += 23
			t.Run(role+"/"+tt.name, func(t *testing.T) {
				n := offset % *faultStride
				for reached := true; reached && !t.Failed(); n += *faultStride * testenv.Sized(t, 1, 3) {
					synctest.Test(t, func(t *testing.T) { reached = playDiskFault(t, role, int64(n), tt.fault) })
				}
				t.Log("stopped before operation", n)
			})
		}
	}
}

// playDiskFault lets one replica's disk work for n operations, and reports whether it needed more. The bubble fails if
// Close hangs or leaves a goroutine.
func playDiskFault(t *testing.T, role string, n int64, fault diskFault) (reached bool) {
	var (
		victim   atomic.Uint64
		count    atomic.Int64
		injected sync.Map // by replica
		c        *replicas
	)
	last := uint64(3)
	if role == "alone" {
		last = 1
	}
	c = newDisposableReplicas(t, int(last), func(id uint64) (err error) {
		if id == victim.Load() {
			if earlier := count.Add(1) - 1 - n; earlier >= 0 {
				err = fault(c.options[id].Dir, earlier)
			}
		}
		if err != nil {
			injected.Store(id, err)
		}
		return err
	})
	leader := last
	if role != "alone" {
		c.open(1, 2)
		leader = c.leader()
		c.running[leader].proposeSome()
	}
	if victim.Store(last); role == "sender" {
		victim.Store(leader)
	}
	late, err := c.tryOpen(last)
	if err != nil {
		require.ErrorIs(t, err, errs.ErrDirectory)
		require.Greater(t, count.Load(), n)
		return true
	}
	injected.Delete(last) // dragonboat ignores some errors while it starts
	time.Sleep(4 * electionTimeout)
	c.running[leader].proposeSome()
	c.settle()
	if cause, failed := injected.Load(victim.Load()); failed {
		require.Len(t, c.running[victim.Load()].refused, 1)
		require.ErrorIs(t, <-c.running[victim.Load()].refused, cause.(error))
	} else if count.Load() <= n {
		late.await(t, "snapshots", func() bool { return late.saved > 0 && (role == "alone" || late.restored > 0) })
	}
	c.close(victim.Load())
	if role != "alone" {
		c.propose(c.leader(), "without it")
		c.converge(13)
	}
	return count.Load() > n
}
