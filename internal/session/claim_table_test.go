package session

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/testing/testenv"
)

// A claimTable has what a map would have: with most claims soon gone, some that stay, all that stay for a
// while, and numbers that are left out, since other sessions and groups have them.
func TestClaimTableAgainstMap(t *testing.T) {
	rnd := testenv.Rand(t, 7)
	var table claimTable
	naive := make(map[uint64]*claim)
	remove := func(seq uint64) {
		table.remove(seq)
		delete(naive, seq)
	}
	seq, longest := uint64(0), 0
	for range testenv.Sized(200, 20) {
		gap, staying, want := 1+rnd.Uint64N(5), rnd.IntN(10), rnd.IntN(1<<rnd.IntN(12))
		for range 1_000 {
			seq += 1 + rnd.Uint64N(gap)
			c := &claim{seq: seq}
			table.add(c)
			naive[seq] = c
			for other := range table.all() { // the oldest in the ring, most often
				if len(naive) <= want || rnd.IntN(10) < staying {
					break
				}
				remove(other.seq)
			}
			remove(seq - rnd.Uint64N(2_000))
			some := seq - rnd.Uint64N(2_000)
			if naive[some] != table.get(some) || len(naive) != table.len() {
				t.Fatalf("%d: %p, not %p; %d claims, not %d", some, table.get(some), naive[some], table.len(), len(naive))
			}
			longest = max(longest, table.len())
		}
		met := make(map[uint64]*claim)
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
	require.Nil(t, table.old)
}

// One hold that stays does not make room for all that come and go beside it.
func TestClaimTableForgetsWhatIsGone(t *testing.T) {
	var table claimTable
	old := &claim{seq: 1}
	table.add(old)
	for seq := range uint64(testenv.Sized(1_000_000, 100_000)) {
		table.add(&claim{seq: 2 + seq})
		table.remove(2 + seq)
	}
	require.Same(t, old, table.get(1))
	require.Len(t, table.ring, minRing)

	for seq := range uint64(100_000) {
		table.add(&claim{seq: 2_000_000 + seq})
	}
	for seq := range uint64(100_000) {
		table.remove(2_000_000 + seq)
	}
	for seq := range uint64(100) {
		table.add(&claim{seq: 3_000_000 + seq})
		table.remove(3_000_000 + seq)
	}
	require.Same(t, old, table.get(1))
	require.Len(t, table.ring, minRing)
}
