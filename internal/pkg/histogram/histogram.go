// Package histogram records values in a locktype.Histogram, whose buckets are powers of two.
package histogram

import (
	"math/bits"
	"time"

	"github.com/quorumlock/quorumlock/locktype"
)

// Add merges the counts of other into h.
func Add(h, other *locktype.Histogram) {
	for i, c := range other.Counts {
		h.Counts[i] += c
	}
	h.Sum += other.Sum
}

// Observe records v in h.
func Observe(h *locktype.Histogram, v uint64) {
	i := 0
	if v > 1 {
		i = min(bits.Len64(v-1), len(h.Counts)-1)
	}
	h.Counts[i]++
	h.Sum += v
}

// ObserveTime records d in h, in microseconds.
func ObserveTime(h *locktype.Histogram, d time.Duration) {
	Observe(h, uint64(max(d, 0)/time.Microsecond))
}
