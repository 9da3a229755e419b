package session

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A requestTable has what a map would have: with most claims soon gone, some that stay, all that stay for a
// while, and numbers that are left out, since other sessions and groups have them.
func TestRequestTableAgainstMap(t *testing.T) {
	rnd := testenv.Rand(t, 7)
	var table requestTable
	naive := make(map[uint64]*lockRequest)
	remove := func(seq uint64) {
		table.remove(seq)
		delete(naive, seq)
	}
	seq, longest := uint64(0), 0
	for range testenv.Sized(t, 200, 20) {
		gap, staying, want := 1+rnd.Uint64N(5), rnd.IntN(10), rnd.IntN(1<<rnd.IntN(12))
		for range 1_000 {
			seq += 1 + rnd.Uint64N(gap)
			c := &lockRequest{seq: seq}
			table.add(c)
			naive[seq] = c
			for other := range table.all() { // the oldest in the ring, most often
				if len(naive) <= want || rnd.IntN(10) < staying {
					break
				}
				remove(other.seq)
			}
			remove(seq - rnd.Uint64N(2_000))
			subset := seq - rnd.Uint64N(2_000)
			if naive[subset] != table.get(subset) || len(naive) != table.len() {
				t.Fatalf("%d: %p, not %p; %d claims, not %d", subset, table.get(subset), naive[subset], table.len(), len(naive))
			}
			longest = max(longest, table.len())
		}
		met := make(map[uint64]*lockRequest)
		for c := range table.all() {
			if met[c.seq] != nil { // require looks at the whole map each time
				t.Fatalf("%d is met twice", c.seq)
			}
			met[c.seq] = c
		}
		require.True(t, maps.Equal(naive, met), "the same claims, and not others like them")
		require.LessOrEqual(t, len(table.ring), max(minRing, 4*longest))
	}
	for c := range table.all() { // also while it is walked
		remove(c.seq)
	}
	require.Zero(t, table.len())
	require.Empty(t, slices.Collect(table.all()))
	require.Nil(t, table.overflow)
}

// One hold that stays does not make room for all that come and go beside it.
func TestRequestTableForgetsWhatIsGone(t *testing.T) {
	var table requestTable
	old := &lockRequest{seq: 1}
	table.add(old)
	for seq := range uint64(testenv.Sized(t, 1_000_000, 100_000)) {
		table.add(&lockRequest{seq: 2 + seq})
		table.remove(2 + seq)
	}
	require.Same(t, old, table.get(1))
	require.Len(t, table.ring, minRing)

	for seq := range uint64(100_000) {
		table.add(&lockRequest{seq: 2_000_000 + seq})
	}
	for seq := range uint64(100_000) {
		table.remove(2_000_000 + seq)
	}
	for seq := range uint64(100) {
		table.add(&lockRequest{seq: 3_000_000 + seq})
		table.remove(3_000_000 + seq)
	}
	require.Same(t, old, table.get(1))
	require.Len(t, table.ring, minRing)
}
