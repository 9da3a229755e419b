package quorumlock

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHistogramBuckets(t *testing.T) {
	for v, want := range map[uint64]int{0: 0, 1: 0, 2: 1, 3: 2, 4: 2, 5: 3, 1 << 20: 20, 1<<20 + 1: 21, 1 << 60: len(Histogram{}.Counts) - 1} {
		var h Histogram
		observe(&h, v)
		require.EqualValues(t, 1, h.Counts[want], "%d: %v", v, h.Counts)
		require.EqualValues(t, 1, h.Count())
		require.Equal(t, v, h.Sum)
	}
}
