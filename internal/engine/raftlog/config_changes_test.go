package raftlog

import (
	"context"
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

func configChange(index, term uint64) raftpb.Entry {
	return raftpb.Entry{Index: index, Term: term, Type: raftpb.ConfigChangeEntry}
}

func TestCommitOfAMembershipChangeSurvivesAKill(t *testing.T) {
	for name, cacheID := range map[string]string{"synced": "", "buffered": "cache"} {
		t.Run(name, func(t *testing.T) {
			fs := newFS(t)
			factory := Factory{SegmentSize: small.SegmentSize, CacheID: func() string { return cacheID }}
			s := open(t, fs, factory)
			kill := func() {
				s.syncer.stop()
				require.NoError(t, s.closeFiles())
				s = open(t, fs, factory)
			}
			save(t, s, update(1, state(1, 1, 0), entry(1, 1, 8)), update(2, state(1, 1, 0), configChange(1, 1), entry(2, 1, 8)))
			save(t, s, update(1, state(1, 1, 1)), update(2, state(1, 1, 1)))
			written := s.sequence
			save(t, s, update(2, state(1, 1, 2)))
			require.Equal(t, written, s.sequence, "the commit of an ordinary entry costs no write")
			kill()
			require.EqualValues(t, 0, s.Committed(1, 1))
			require.EqualValues(t, 1, s.Committed(2, 1))

			save(t, s, update(2, state(1, 1, 2), configChange(3, 1), entry(4, 1, 8)))
			kill()
			save(t, s, update(2, state(1, 1, 3)))
			kill()
			require.EqualValues(t, 3, s.Committed(2, 1), "an earlier process has appended the change")
			require.NoError(t, s.Close())
		})
	}
}

func TestAwaitsTheCommitOfAMembershipChange(t *testing.T) {
	s := open(t, newFS(t), small)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	requireSaved := func(index uint64, want bool) {
		t.Helper()
		require.Equal(t, want, s.AwaitConfigCommits(ended, 1, 1, index))
		require.Equal(t, want, s.AwaitSaved(ended, 1, 1, index, 1))
	}
	save(t, s, update(1, state(1, 1, 1), entry(1, 1, 8), configChange(2, 1), entry(3, 1, 8)))
	requireSaved(1, true)
	requireSaved(2, false)
	requireSaved(3, false)
	save(t, s, update(1, state(1, 1, 2)))
	requireSaved(2, true)
	requireSaved(3, true)
	require.NoError(t, s.Close())
}
