package histogram

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/locktype"
)

func TestHistogramBuckets(t *testing.T) {
	for v, want := range map[uint64]int{0: 0, 1: 0, 2: 1, 3: 2, 4: 2, 5: 3, 1 << 20: 20, 1<<20 + 1: 21, 1 << 60: len(locktype.Histogram{}.Counts) - 1} {
		var h locktype.Histogram
		Observe(&h, v)
		require.EqualValues(t, 1, h.Counts[want], "%d: %v", v, h.Counts)
		require.EqualValues(t, 1, h.Count())
		require.Equal(t, v, h.Sum)
	}
}
