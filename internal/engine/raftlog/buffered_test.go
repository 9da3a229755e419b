package raftlog

import (
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/lab"
	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// bufferedIn returns the settings of a buffered log with small segments.
func bufferedIn(cache string) Factory {
	return Factory{SegmentSize: small.SegmentSize, CacheID: func() string { return cache }}
}

// kill ends s without its closing record.
func kill(t *testing.T, s *Store) {
	t.Helper()
	s.syncer.stop()
	require.NoError(t, s.closeFiles())
}

func saveEntries(t *testing.T, s *Store, first, last uint64) {
	t.Helper()
	for i := first; i <= last; i++ {
		save(t, s, update(1, state(1, 1, i-1), entry(i, 1, 200)))
	}
}

func awaitBackgroundSync() {
	time.Sleep(syncDelay)
	synctest.Wait()
}

func TestGoldenOfABufferedLog(t *testing.T) {
	h := header{salt: 0x0123456789abcdef, number: 7, firstSequence: 99, oldestNeededSegment: 3, buffered: true}
	golden(t, "header.v2.hex", h.appendHeader(nil))
	decoded, err := decodeHeader(h.appendHeader(nil))
	require.NoError(t, err)
	require.Equal(t, h, decoded)

	s := open(t, newFS(t), bufferedIn("cache"))
	saveEntries(t, s, 1, 1)
	require.ElementsMatch(t, []string{"0000000001.log", "reached-0000000001-2-4096-5e1ecee06a7fc06f"}, names(t, s))
	require.NoError(t, s.Close())
}

// Whatever fails or is lost, a buffered log that opens has everything that it has acknowledged. It always opens if
// nothing was lost.
func TestBufferedLogOpensWholeOrNotAtAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := testenv.Rand(t, 0)
		var resumed, rejected int
		for range testenv.Sized(t, 200, 40) {
			disk := lab.NewCachedDisk(newFS(t))
			options := bufferedIn("cache")
			s := open(t, disk, options)
			m := make(model)
			hasFailedWriteback := false
			for range 10 {
				for range r.IntN(20) {
					step := walk(r, m, 300)
					if err := step.store(s); err != nil { // only a relocation reads entries
						require.ErrorIs(t, err, errDamaged)
						require.True(t, hasFailedWriteback)
						break
					}
					step.model(m)
					if r.IntN(8) == 0 {
						awaitBackgroundSync()
					}
				}
				isClean := r.IntN(3) == 0 && s.failed == nil
				if isClean {
					_ = s.Close() // it may relocate entries too
				} else {
					kill(t, s)
				}
				if r.IntN(4) == 0 {
					disk.FailWriteback()
					disk.ForgetErrors()
					hasFailedWriteback = true
				}
				if r.IntN(2) == 0 {
					require.NoError(t, disk.Evict())
				}
				var err error
				if s, err = Open(disk, "/d/log", options); err != nil {
					require.ErrorIs(t, err, errDamaged)
					require.True(t, hasFailedWriteback, "%v", err)
					rejected++
					break
				}
				resumed++
				require.NoError(t, m.differs(s, true /* crashed */))
				m.forget(s)
			}
			if s != nil {
				kill(t, s)
			}
		}
		require.Positive(t, resumed)
		require.Positive(t, rejected)
	})
}

func TestLostVoteIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := lab.NewCachedDisk(newFS(t))
		s := open(t, disk, bufferedIn("cache"))
		saveEntries(t, s, 1, 3)
		awaitBackgroundSync()
		save(t, s, update(1, state(2, 3, 2)))
		kill(t, s)
		disk.FailWriteback()
		disk.ForgetErrors()
		require.NoError(t, disk.Evict())

		_, err := Open(disk, "/d/log", bufferedIn("cache"))
		require.ErrorContains(t, err, "it ends with record 4, but the log had reached record 5")
	})
}

// After a power loss, the log and its watermark can agree on an earlier state.
func TestBufferedLogOpensOnlyInItsCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := lab.NewCachedDisk(newFS(t))
		s := open(t, disk, bufferedIn("cache"))
		saveEntries(t, s, 1, 3)
		awaitBackgroundSync()
		saveEntries(t, s, 4, 6)
		kill(t, s)
		require.NoError(t, disk.LosePower(func() bool { return false }))

		for _, options := range []Factory{bufferedIn("another cache"), bufferedIn(""), small} {
			_, err := Open(disk, "/d/log", options)
			require.ErrorIs(t, err, errOtherCache)
		}
		look, err := newStore(disk, "/d/log", small, true /* readOnly */).openAndCloseOnError()
		require.NoError(t, err)
		require.Equal(t, entries(1, 3, 1, 200), all(t, look, 1, 1))
		require.NoError(t, look.Close())
	})
}

func TestBufferedLogNeedsItsWatermark(t *testing.T) {
	fs := newFS(t)
	s := open(t, fs, bufferedIn("cache"))
	saveEntries(t, s, 1, 3)
	require.NoError(t, s.Close())
	_, err := Open(imageOf(t, fs).unmarked().disk(t), "/d/log", bufferedIn("cache"))
	require.ErrorContains(t, err, "its watermark (reached-*) is missing")
}

// Such a log is what an earlier release leaves, and that release must be able to open it again.
func TestSyncedLogStaysSynced(t *testing.T) {
	fs := newFS(t)
	require.NoError(t, open(t, fs, bufferedIn("")).Close())
	s := open(t, fs, bufferedIn("cache"))
	saveEntries(t, s, 1, 30)
	kill(t, s)
	fs.ResetToSyncedState()

	s = open(t, fs, small)
	require.Equal(t, entries(1, 30, 1, 200), all(t, s, 1, 1))
	require.NoError(t, s.Close())
}

// The sync hangs on a segment that is retired meanwhile.
func TestNoWriteWaitsForASync(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows cannot remove an open file, and has no buffered logs")
	}
	synctest.Test(t, func(t *testing.T) {
		disk := lab.NewFailingDisk(lab.NewCachedDisk(vfs.Default)) // a MemFS cannot remove an open file
		var writes, syncs []time.Duration
		options := bufferedIn("cache")
		options.OnWrite = func(took time.Duration) { writes = append(writes, took) }
		options.OnSync = func(took time.Duration) { syncs = append(syncs, took) }
		s, err := Open(disk, filepath.Join(t.TempDir(), "log"), options)
		require.NoError(t, err)
		resume := disk.HangSyncs()
		awaitBackgroundSync()

		saveEntries(t, s, 1, 100)
		require.NoError(t, s.SaveSnapshots([]raftpb.Update{{ShardID: 1, ReplicaID: 1, Snapshot: snapshotAt(99, 1)}}))
		require.NoError(t, s.RemoveEntriesTo(1, 1, 99))
		require.NoError(t, s.reclaim())
		require.NotContains(t, names(t, s), segmentFileName(1))
		time.Sleep(stallLimit / 2)
		require.Zero(t, s.PendingWrite())
		require.Equal(t, make([]time.Duration, 102), writes)

		resume()
		time.Sleep(time.Hour)
		require.NoError(t, s.Close())
		require.Equal(t, []time.Duration{stallLimit / 2, 0}, syncs, "an idle log is not synced")
	})
}

func TestFailedBackgroundSyncFailsTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := lab.NewCachedDisk(newFS(t))
		reported := make(chan error, 1)
		options := bufferedIn("cache")
		options.OnSyncError = func(err error) { reported <- err }
		s := open(t, disk, options)
		awaitBackgroundSync()
		saveEntries(t, s, 1, 1)
		disk.FailWriteback()
		saveEntries(t, s, 2, 50) // the error is not that of the newest segment

		require.ErrorIs(t, <-reported, syscall.EIO)
		require.ErrorIs(t, s.SaveRaftState([]raftpb.Update{update(1, state(2, 1, 0))}, 1), syscall.EIO)
		require.ErrorIs(t, s.Close(), syscall.EIO)
	})
}

// A renameFS fails every rename once err is set.
type renameFS struct {
	vfs.FS
	err error
}

func (f *renameFS) Rename(from, to string) error {
	if f.err != nil {
		return f.err
	}
	return f.FS.Rename(from, to)
}

func TestRecordIsNotSavedWithoutItsWatermark(t *testing.T) {
	for _, failure := range []error{syscall.EIO, syscall.EMFILE} {
		fs := &renameFS{FS: newFS(t)}
		s := open(t, fs, bufferedIn("cache"))
		fs.err = failure
		require.ErrorIs(t, s.SaveRaftState([]raftpb.Update{update(1, state(1, 1, 0))}, 1), failure)
		require.ErrorIs(t, s.Close(), failure)
	}
}

// The process is killed at each operation in turn, and the page cache keeps what was done before.
func TestBufferedLogSurvivesAKillAtAnyOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records = 40 // several segments
		for limit, saved := 0, uint64(0); saved < records; limit++ {
			fs := newFS(t)
			require.NoError(t, open(t, fs, bufferedIn("cache")).Close())
			operations := 0
			dying := lab.InjectErrors(fs, func() error {
				if operations++; operations > limit {
					return errPower
				}
				return nil
			})
			saved = 0
			if s, err := Open(dying, "/d/log", bufferedIn("cache")); err == nil {
				for saved < records && s.SaveRaftState([]raftpb.Update{update(1, state(1, 1, 0), entry(saved+1, 1, 200))}, 1) == nil {
					saved++
				}
				kill(t, s)
			}

			s := open(t, fs, bufferedIn("cache"))
			last, _ := s.Last(1, 1)
			require.GreaterOrEqual(t, last, saved)
			require.Equal(t, entries(1, last, 1, 200), all(t, s, 1, 1))
			require.NoError(t, s.Close())
		}
	})
}
