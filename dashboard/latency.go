package dashboard

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock"
)

// maxTicks is the maximum number of axis labels on the latency chart.
const maxTicks = 6

// buckets are the counts of a quorumlock.Histogram of microseconds. Bucket i counts the values of at most 2^i µs that
// no earlier bucket counts.
type buckets [len(quorumlock.Histogram{}.Counts)]uint64

// minus returns the counts added since an earlier reading of the same histogram.
func (b buckets) minus(earlier buckets) buckets {
	for i, n := range earlier {
		b[i] -= n
	}
	return b
}

// plus returns the sum of two histograms. It merges adjacent time intervals, which could not be done with their
// percentiles.
func (b buckets) plus(other buckets) buckets {
	for i, n := range other {
		b[i] += n
	}
	return b
}

// percentile estimates the nearest-rank percentile, for p from 1 to 100. It assumes that the values of a bucket are
// evenly spread, so it is within a factor of two. It returns 0 only if there are no values.
func (b buckets) percentile(p uint64) time.Duration {
	var total uint64
	for _, n := range b {
		total += n
	}
	if total == 0 {
		return 0
	}
	i, rank := 0, (total*p+99)/100
	for ; rank > b[i]; i++ {
		rank -= b[i]
	}
	upper := time.Microsecond << i
	if i == 0 {
		return upper // the histogram's resolution
	}
	return upper/2 + time.Duration(float64(upper/2)*(float64(rank)-.5)/float64(b[i]))
}

// A latencyChart shows the median and the 99th percentile of the acquire latency in each sample (a recorded interval).
// Its scale is logarithmic, because an acquire that queues takes a thousand times as long as one that does not.
type latencyChart struct {
	P50, P99 string        // percentiles of the last sample; empty if it has no grants
	Interval time.Duration // duration of the last sample
	Max      string        // the highest 99th percentile
	Ticks    []string      // labels of the grid lines from the top; none if no sample has grants

	LineP50, LineP99, Grid string // SVG paths
}

// drawLatency builds the latency chart. samples must not be empty.
func drawLatency(samples []sample) latencyChart {
	p50, p99 := make([]time.Duration, len(samples)), make([]time.Duration, len(samples))
	lo, hi := time.Duration(math.MaxInt64), time.Duration(0)
	for i, s := range samples {
		if p50[i], p99[i] = s.latency.percentile(50), s.latency.percentile(99); p50[i] > 0 {
			lo, hi = min(lo, p50[i]), max(hi, p99[i])
		}
	}
	last := len(samples) - 1
	c := latencyChart{Interval: samples[last].duration}
	if hi == 0 {
		return c
	}
	if p50[last] > 0 {
		c.P50, c.P99 = shortDuration(p50[last]), shortDuration(p99[last])
	}
	ticks := logTicks(lo, hi)
	bottom, top := float64(ticks[0]), float64(ticks[len(ticks)-1])
	y := func(d time.Duration) float64 { return chartHeight * math.Log(top/float64(d)) / math.Log(top/bottom) }
	for i := range ticks {
		tick := ticks[len(ticks)-1-i]
		c.Ticks = append(c.Ticks, shortDuration(tick))
		c.Grid += fmt.Sprintf("M0 %.1fH%d", y(tick), chartWidth)
	}
	c.Max, c.LineP50, c.LineP99 = shortDuration(hi), stepPath(p50, y), stepPath(p99, y)
	return c
}

// logTicks returns two to maxTicks evenly spaced powers of ten that enclose a range, in ascending order.
func logTicks(lo, hi time.Duration) []time.Duration {
	bottom := time.Microsecond
	for bottom*10 <= lo {
		bottom *= 10
	}
	for factor := time.Duration(10); ; factor *= 10 {
		ticks := []time.Duration{bottom, bottom * factor}
		for ticks[len(ticks)-1] < hi {
			ticks = append(ticks, ticks[len(ticks)-1]*factor)
		}
		if len(ticks) <= maxTicks {
			return ticks
		}
	}
}

// stepPath returns an SVG path that draws each value across its interval. It leaves a gap for a zero, because an
// interval without grants has no latency.
func stepPath(values []time.Duration, y func(time.Duration) float64) string {
	var b strings.Builder
	width := chartWidth / float64(len(values))
	for i, v := range values {
		switch {
		case v == 0:
			continue
		case i == 0 || values[i-1] == 0:
			fmt.Fprintf(&b, "M%.1f %.1f", width*float64(i), y(v))
		default:
			fmt.Fprintf(&b, "V%.1f", y(v))
		}
		fmt.Fprintf(&b, "H%.1f", width*float64(i+1))
	}
	return b.String()
}

// shortDuration formats d with two significant digits, since an estimate from buckets is no more precise.
func shortDuration(d time.Duration) string {
	precision := time.Duration(1)
	for d/precision >= 100 {
		precision *= 10
	}
	unit, name := time.Microsecond, "µs"
	switch d = d.Round(precision); {
	case d >= time.Second:
		unit, name = time.Second, "s"
	case d >= time.Millisecond:
		unit, name = time.Millisecond, "ms"
	}
	return strconv.FormatFloat(float64(d)/float64(unit), 'f', -1, 64) + " " + name
}
