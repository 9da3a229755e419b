package shard

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

// Which group a name belongs to is forever, and each of them gets its part, also in
// each page of its table.
func TestGroupOfAName(t *testing.T) {
	for name, want := range map[string]int{"a": 4, "job": 4, "invoice/4711": 0, "orders/eu/17": 3, "名前": 6} {
		require.Equal(t, want, GroupOf(name, 8), name)
	}
	const names = 80_000
	for _, pattern := range []string{"lock-%d", "order/%08d/lines", "%d"} {
		counts, used, places := make([]int, 8), make([]map[int]bool, 8), make([]map[uint32]bool, 8)
		for i := range names {
			name := fmt.Sprintf(pattern, i)
			g := GroupOf(name, 8)
			if counts[g]++; used[g] == nil {
				used[g], places[g] = make(map[int]bool), make(map[uint32]bool)
			}
			used[g][lockfsm.PageOf(lockfsm.Hash(name))] = true
			places[g][lockfsm.Hash(name)>>24] = true
		}
		for g, count := range counts {
			require.InDelta(t, names/8, count, names/80, "%s in group %d", pattern, g)
			require.Greater(t, len(used[g]), lockfsm.Pages*3/4, "%s: pages of group %d", pattern, g)
			require.Len(t, places[g], 1<<8, "%s: places in the pages of group %d", pattern, g)
		}
	}
}
