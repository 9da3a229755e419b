package quorumlock

import (
	"math/bits"
	"time"
)

// addHistogram adds what another one has counted.
func addHistogram(h, other *Histogram) {
	for i, c := range other.Counts {
		h.Counts[i] += c
	}
	h.Sum += other.Sum
}

// observe counts a value.
func observe(h *Histogram, v uint64) {
	i := 0
	if v > 1 {
		i = min(bits.Len64(v-1), len(h.Counts)-1)
	}
	h.Counts[i]++
	h.Sum += v
}

// observeTime counts a duration in microseconds.
func observeTime(h *Histogram, d time.Duration) {
	observe(h, uint64(max(d, 0)/time.Microsecond))
}
