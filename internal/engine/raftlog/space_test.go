package raftlog

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"
	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

func TestSizeAndTail(t *testing.T) {
	s := open(t, newFS(t), small)
	defer s.Close()
	save(t, s, update(1, state(1, 1, 10), entries(1, 10, 1, 1000)...), update(2, state(1, 1, 1), entry(1, 1, 9000)))
	require.NoError(t, s.RemoveEntriesTo(1, 1, 2))
	each := s.Size(1, 1, 4, 5)
	require.InDelta(t, 1000, each, 50)
	require.Equal(t, 3*each, s.Size(1, 1, 4, 7))
	require.Equal(t, 8*each, s.Size(1, 1, 0, 99), "only what is in the log")
	require.Zero(t, s.Size(1, 1, 7, 4))
	require.Zero(t, s.Size(3, 1, 0, 99))

	require.EqualValues(t, 7, s.IndexBeforeTail(1, 1, 9, 2*each))
	require.EqualValues(t, 8, s.IndexBeforeTail(1, 1, 9, 2*each-1))
	require.EqualValues(t, 9, s.IndexBeforeTail(1, 1, 9, 0))
	require.EqualValues(t, 2, s.IndexBeforeTail(1, 1, 9, 99*each), "only what is in the log")
	require.EqualValues(t, 1, s.IndexBeforeTail(1, 1, 1, 99*each))
	require.EqualValues(t, 11, s.IndexBeforeTail(1, 1, 11, 99*each))
}

// longLog writes 200 entries of group 1 into some 30 segments, and a few of an idle group 2 before them.
func longLog(t *testing.T, fs vfs.FS, idle []raftpb.Entry) *Store {
	s := open(t, fs, small)
	save(t, s, update(2, state(1, 1, 0), idle...))
	for i := uint64(1); i <= 200; i++ {
		save(t, s, update(1, state(1, 1, i), entry(i, 1, 500)))
	}
	return s
}

// A long log that is compacted in steps, as during its replay, shrinks without another write.
func TestCompactionFreesSpaceAtOnce(t *testing.T) {
	for _, idle := range [][]raftpb.Entry{nil, entries(1, 2, 1, 100)} {
		s := longLog(t, newFS(t), idle)
		for last := uint64(38); last <= 190; last += 38 {
			require.NoError(t, s.RemoveEntriesTo(1, 1, last))
			_, err := s.CompactEntriesTo(1, 1, last)
			require.NoError(t, err)
		}
		require.LessOrEqual(t, len(s.segments), 9)
		require.LessOrEqual(t, len(names(t, s)), len(s.segments)+maxSpares+1)
		again(t, s, func(s *Store) {
			require.Equal(t, entries(191, 200, 1, 500), all(t, s, 1, 191))
			require.Equal(t, idle, all(t, s, 2, 1))
		})
	}
}

func TestPowerGoesOffDuringCompaction(t *testing.T) {
	idle := entries(1, 2, 1, 100)
	for how := range outages {
		for at, ended := 0, false; !ended; at += testenv.Sized(t, 1, 5) {
			fs := &failingFS{MemFS: newFS(t), left: 1 << 30, how: how, r: rand.New(rand.NewPCG(uint64(at), 0))}
			s := longLog(t, fs, idle)
			require.NoError(t, s.RemoveEntriesTo(1, 1, 190))
			fs.left = at
			_, err := s.CompactEntriesTo(1, 1, 190)
			ended = err == nil
			require.True(t, at > 0 || !ended, "the compaction wrote nothing")
			s = open(t, powerCycle(t, fs), small)
			what := fmt.Sprintf("outage %d at operation %d", how, at)
			require.Equal(t, entries(191, 200, 1, 500), all(t, s, 1, 191), what)
			require.Equal(t, idle, all(t, s, 2, 1), what)
			require.Equal(t, state(1, 1, 200), readState(t, s, 1, 0).State, what)
			require.NoError(t, s.Close())
		}
	}
}

// The engine queues the answers of a replay, so they must hold neither many entries nor the large
// slice that it offers.
func TestReplayReadsAreSmall(t *testing.T) {
	const last, most = 400, 64 << 20
	for groups, limit := range map[uint64]int{1: replayReadTotalBytes, 2: replayReadTotalBytes / 2, 8: minReplayReadBytes} {
		s := open(t, newFS(t), Factory{})
		for shard := uint64(1); shard <= groups; shard++ {
			save(t, s, update(shard, state(1, 1, last), entries(1, last, 1, 1000)...))
		}
		read := func() []raftpb.Entry {
			e, size, err := s.IterateEntries(make([]raftpb.Entry, 0, 50_000), 0, 1, 1, 1, last+1, most)
			require.NoError(t, err)
			require.Greater(t, size, uint64(most))
			require.Less(t, cap(e), 2*len(e))
			return e
		}
		require.InDelta(t, limit, s.Size(1, 1, 0, uint64(len(read()))), 1200, "%d groups", groups)
		save(t, s, raftpb.Update{ShardID: 1, ReplicaID: 1, LastApplied: last})
		require.InDelta(t, MaxReadBytes, raftpb.GetEntrySliceSize(read()), 1200, "a portion for a follower")
		require.NoError(t, s.Close())
	}
}

func TestOpenAllocatesLessThanTheLog(t *testing.T) {
	const count, size = 100, 60 << 10
	fs := newFS(t)
	s := open(t, fs, Factory{SegmentSize: 256 << 10})
	for i := uint64(1); i <= count; i++ {
		save(t, s, update(1, state(1, 1, i), entry(i, 1, size)))
	}
	require.NoError(t, s.Close())
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	s, err := OpenReadOnly(fs, "/d/log")
	runtime.ReadMemStats(&after)
	require.NoError(t, err)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(count*size/4))
	require.NoError(t, s.Close())
}
