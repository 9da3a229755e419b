package quorumlock

import (
	"math/bits"
	"time"
)

// add adds what another one has counted.
func (h *Histogram) add(other *Histogram) {
	for i, c := range other.Counts {
		h.Counts[i] += c
	}
	h.Sum += other.Sum
}

func (h *Histogram) observe(v uint64) {
	i := 0
	if v > 1 {
		i = min(bits.Len64(v-1), histogramBuckets-1)
	}
	h.Counts[i]++
	h.Sum += v
}

func (h *Histogram) observeTime(d time.Duration) {
	h.observe(uint64(max(d, 0) / time.Microsecond))
}
