// Package histogram counts values in a locktype.Histogram.
package histogram

import (
	"math/bits"
	"time"

	"github.com/quorumlock/quorumlock/locktype"
)

// Add adds what another one has counted.
func Add(h, other *locktype.Histogram) {
	for i, c := range other.Counts {
		h.Counts[i] += c
	}
	h.Sum += other.Sum
}

// Observe counts a value.
func Observe(h *locktype.Histogram, v uint64) {
	i := 0
	if v > 1 {
		i = min(bits.Len64(v-1), len(h.Counts)-1)
	}
	h.Counts[i]++
	h.Sum += v
}

// ObserveTime counts a duration in microseconds.
func ObserveTime(h *locktype.Histogram, d time.Duration) {
	Observe(h, uint64(max(d, 0)/time.Microsecond))
}
