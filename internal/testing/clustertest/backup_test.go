package clustertest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/internal/session"
	"github.com/quorumlock/quorumlock/internal/testing/simtest"
	"github.com/quorumlock/quorumlock/internal/testing/testcluster"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// lostTTL is the TTL in the lost cluster. The next one grants nothing for so long.
const lostTTL = 5 * time.Second

// anew prepares a cluster with empty directories and another name, to be bootstrapped from a
// backup.
func anew(t *testing.T, backup []byte) *testcluster.Fixed {
	t.Helper()
	testenv.Exclusive(t)
	c := &testcluster.Fixed{T: t, Options: make(map[uint64]quorumlock.Options), Nodes: make(map[uint64]*quorumlock.Node)}
	members := make(map[uint64]string)
	for i, addr := range testenv.FreeAddresses(t, 5) {
		members[uint64(i+1)] = addr
	}
	path := testenv.InFile(t, backup)
	for id, addr := range members {
		o := quorumlock.Options{ReplicaID: id, Address: addr, Members: members, Dir: t.TempDir(), Cluster: "second",
			Groups: 2, Restore: path, Logger: testenv.Logger(t)}
		simtest.Brisk(&o)
		o.SessionTTL = lostTTL
		c.Options[id] = o
	}
	t.Cleanup(func() { c.CloseNodes(c.IDs()...) })
	return c
}

// filesIn returns what is in a directory, but for its lock file.
func filesIn(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := make(map[string]string)
	require.NoError(t, filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() || e.Name() == "LOCK" {
			return err
		}
		b, err := os.ReadFile(path)
		files[path] = string(b)
		return err
	}))
	return files
}

// The worst day, as docs/OPERATIONS.md has it: three of five directories are gone. A new
// cluster is bootstrapped from what one of the other two has, and what must not happen twice
// does not.
func TestWorstDay(t *testing.T) {
	testenv.SkipSlow(t)
	c := testcluster.Open(t, simtest.Brisk, testcluster.SnapshotEvery(150), func(o *quorumlock.Options) { o.Groups, o.SessionTTL = 2, lostTTL })
	ctx, cancel := context.WithTimeout(context.Background(), 2*testenv.Patience)
	defer cancel()
	do := func(n *quorumlock.Node, name string, fn func(context.Context, fencing.Token) error) error {
		err := n.Do(ctx, name, fn)
		for errors.Is(err, quorumlock.ErrSessionExpired) { // the machine stood still for most of the TTL
			err = n.Do(ctx, name, fn)
		}
		return err
	}
	var store fencing.MemGuard
	var last fencing.Token
	pay := func(n *quorumlock.Node) {
		t.Helper()
		require.NoError(t, do(n, "invoice", func(ctx context.Context, token fencing.Token) error {
			last = token
			return store.Admit(ctx, "invoice", token)
		}))
	}
	var load sync.WaitGroup
	stop := make(chan struct{})
	for id, n := range c.Nodes {
		load.Go(func() {
			for i := 0; !testenv.IsClosed(stop); i++ {
				testenv.Breathe()
				if err := do(n, fmt.Sprint("load/", i%7), func(context.Context, fencing.Token) error { return nil }); err != nil {
					t.Errorf("replica %d: %v", id, err)
					return
				}
			}
		})
	}
	const half = 20
	for tick := range int64(half) {
		pay(c.Node(uint64(1 + tick%5)))
		_, err := c.Node(uint64(1+tick%5)).ClaimTick(ctx, "nightly", tick)
		require.NoError(t, err)
	}
	running, live := simtest.BackupOf(t, c.Node(2))
	for tick := int64(half); tick < 2*half; tick++ { // what the backup knows nothing of
		pay(c.Node(uint64(1 + tick%5)))
		_, err := c.Node(uint64(1+tick%5)).ClaimTick(ctx, "nightly", tick)
		require.NoError(t, err)
	}
	require.ErrorIs(t, quorumlock.BackupDirectory(c.Options[4].Dir, new(bytes.Buffer)), quorumlock.ErrDirectory, "it is in use")
	testenv.Eventually(t, "replicas 4 and 5 have seen the last tick", func() bool {
		jobs4, err4 := c.Node(4).Jobs(ctx, "")
		jobs5, err5 := c.Node(5).Jobs(ctx, "")
		return err4 == nil && err5 == nil && jobs4[0].Tick == 2*half-1 && jobs5[0].Tick == 2*half-1
	})
	testenv.Eventually(t, "and have a snapshot", func() bool { // Close does not wait for one
		return c.Node(4).Status().Groups[0].Snapshot > 0 && c.Node(5).Status().Groups[0].Snapshot > 0
	})
	err := quorumlock.ErrSessionExpired
	for errors.Is(err, quorumlock.ErrSessionExpired) { // as in do: a longer TTL would lengthen the grace of the next cluster
		_, err = c.Node(4).Acquire(ctx, "held", quorumlock.LockDelay(time.Second))
	}
	require.NoError(t, err)
	close(stop)
	load.Wait()
	c.CloseNodes(1, 2, 3, 4, 5)
	for id := uint64(1); id <= 3; id++ {
		require.NoError(t, os.RemoveAll(c.Options[id].Dir))
	}

	// Each survivor gives a backup, and keeps its directory as it is.
	newest, newestInfo := running, live
	for _, id := range []uint64{4, 5} {
		was := filesIn(t, c.Options[id].Dir)
		found, err := quorumlock.InspectDirectory(c.Options[id].Dir)
		require.NoError(t, err)
		require.NotZero(t, found.Groups[0].Snapshot, "there is no snapshot to be read")
		var b bytes.Buffer
		require.NoError(t, quorumlock.BackupDirectory(c.Options[id].Dir, &b))
		require.Equal(t, was, filesIn(t, c.Options[id].Dir), "something was changed")
		info, err := quorumlock.InspectBackup(bytes.NewReader(b.Bytes()))
		require.NoError(t, err)
		t.Logf("replica %d: %+v", id, info)
		require.Len(t, info.Groups, 2)
		for i, g := range info.Groups {
			require.GreaterOrEqual(t, g.Index, live.Groups[i].Index)
			require.Positive(t, g.Term)
		}
		g, best := info.Groups[0], newestInfo.Groups[0]
		if g.Term > best.Term || g.Term == best.Term && g.Index > best.Index {
			newest, newestInfo = b.Bytes(), info
		}
	}
	require.NotEqual(t, live.Sum, newestInfo.Sum)

	begun := time.Now()
	second := anew(t, newest)
	second.OpenNodes(1, 2, 3, 4, 5)
	require.GreaterOrEqual(t, time.Since(begun), lostTTL, "no full grace")
	for _, id := range second.IDs() {
		for tick := int64(0); tick < 2*half; tick += 3 {
			again, err := second.Node(id).ClaimTick(ctx, "nightly", tick)
			require.NoError(t, err)
			require.False(t, again, "tick %d ran twice", tick)
		}
	}
	first, err := second.Node(2).ClaimTick(ctx, "nightly", 2*half)
	require.NoError(t, err)
	require.True(t, first)
	lost := last
	pay(second.Node(3))
	require.Greater(t, last, max(lost, session.TokenAt(begun)))
	require.ErrorIs(t, store.Admit(ctx, "invoice", lost), fencing.ErrStale)
	require.NoError(t, do(second.Node(1), "held", func(context.Context, fencing.Token) error { return nil }))

	// The file may be gone, be the same, but not be another one.
	path := second.Options[1].Restore
	require.NoError(t, os.Remove(path))
	second.CloseNodes(1)
	second.OpenNodes(1)
	second.CloseNodes(1)
	require.NoError(t, os.WriteFile(path, running, 0o600))
	_, err = quorumlock.Open(second.Options[1])
	require.ErrorIs(t, err, quorumlock.ErrDirectory)
	require.ErrorContains(t, err, live.Sum[:8])
	require.NoError(t, os.WriteFile(path, newest, 0o600))
	second.OpenNodes(1)
	second.LockOnAll()
	simtest.Settled(t, second.Nodes)
}

// Initial members with different backups refuse each other, and so do one with a backup and one
// without. A directory that holds a replica is not restored into.
func TestRestoreIsForAllInitialMembersAndEmptyDirectories(t *testing.T) {
	var backups [][]byte
	simtest.Run(t, func(t *testing.T, _ *simtest.Sim, nodes map[uint64]*quorumlock.Node) {
		_, err := nodes[1].ClaimTick(simtest.Soon(t), "nightly", 1)
		require.NoError(t, err)
		one, _ := simtest.BackupOf(t, nodes[1])
		_, err = nodes[1].ClaimTick(simtest.Soon(t), "nightly", 2)
		require.NoError(t, err)
		two, _ := simtest.BackupOf(t, nodes[1])
		backups = [][]byte{one, two}
	})
	c := anew(t, backups[0])
	ids := slices.Sorted(maps.Keys(c.Options))
	for _, id := range ids[:3] { // a majority, or nobody would know who of them is wrong
		n, err := quorumlock.Open(c.Options[id])
		require.NoError(t, err)
		defer func() { require.NoError(t, n.Close()) }()
	}
	for i, restore := range []string{testenv.InFile(t, backups[1]), ""} {
		o := c.Options[ids[3+i]]
		o.Restore = restore
		n, err := quorumlock.Open(o)
		if err == nil { // it does not wait for long for what the others say
			err = n.Ready(simtest.Soon(t))
			require.NoError(t, n.Close())
		}
		require.ErrorIs(t, err, quorumlock.ErrMembers)
		require.ErrorContains(t, err, "another backup")
		require.ErrorContains(t, err, "not the same Restore")
	}

	old := testcluster.Open(t, simtest.Brisk)
	old.CloseNodes(1)
	o := old.Options[1]
	o.Restore = testenv.InFile(t, backups[0])
	_, err := quorumlock.Open(o)
	require.ErrorIs(t, err, quorumlock.ErrDirectory)
	require.ErrorContains(t, err, "holds a replica already")
	old.OpenNodes(1)
}

func TestBackupDirectoryBadInput(t *testing.T) {
	var b bytes.Buffer
	require.ErrorIs(t, quorumlock.BackupDirectory(filepath.Join(t.TempDir(), "nowhere"), &b), quorumlock.ErrDirectory)
	require.ErrorIs(t, quorumlock.BackupDirectory(t.TempDir(), &b), quorumlock.ErrDirectory)
	c := testcluster.Open(t, simtest.Brisk)
	simtest.GoesOn(t, c.Nodes)
	c.CloseNodes(1)
	dir := c.Options[1].Dir
	require.NoError(t, quorumlock.BackupDirectory(dir, &b))
	require.NoError(t, quorumlock.BackupDirectory(dir, &b), "it was given back")
	full := fmt.Errorf("no space left on device")
	require.ErrorIs(t, quorumlock.BackupDirectory(dir, testenv.BrokenWriter{Err: full}), full)

	damaged := testenv.CopyOf(t, dir)
	logs, err := filepath.Glob(filepath.Join(damaged, "engine", "*", "*", "raftlog", "*.log"))
	require.NoError(t, err)
	require.NotEmpty(t, logs)
	raw, err := os.ReadFile(logs[0])
	require.NoError(t, err)
	raw[300] ^= 1
	require.NoError(t, os.WriteFile(logs[0], raw, 0o600))
	b.Reset()
	require.ErrorIs(t, quorumlock.BackupDirectory(damaged, &b), quorumlock.ErrDirectory)
	require.Zero(t, b.Len())
	require.NoError(t, os.Remove(filepath.Join(damaged, "quorumlock.json")))
	require.ErrorIs(t, quorumlock.BackupDirectory(damaged, &b), quorumlock.ErrDirectory)
	c.OpenNodes(1)
}
