package dashboard

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The size of a chart in SVG units. The page scales it.
const (
	chartWidth  = 240
	chartHeight = 40
)

// A chart is an SVG line chart of the samples of the last hour.
type chart struct {
	Title    string
	Headline string // the figure shown with the chart, formatted: normally the latest value
	Max      string // the peak value, formatted
	Unit     string // suffix of Headline and Max
	Line     string // an SVG path
}

// Area returns the SVG path of the area below the line.
func (c chart) Area() string { return fmt.Sprintf("%sV%dH0Z", c.Line, chartHeight) }

// charts returns the charts of the recorded samples, which cover up to one hour, and the start time of the first
// sample. It returns no charts if there are no samples yet. waiters is what the rest of the page shows, or nil.
func (h *history) charts(waiters *waiterCounts) (all []chart, latency latencyChart, start time.Time) {
	h.mu.Lock()
	samples := slices.Clone(h.samples)
	h.mu.Unlock()
	if len(samples) == 0 {
		return nil, latency, start
	}
	if waiters != nil { // the maximum must not be below the headline
		last := &samples[len(samples)-1]
		last.peakWaiters = max(last.peakWaiters, waiters.Total())
	}
	add := func(title string, value func(s sample) float64) *chart {
		values := make([]float64, len(samples))
		for i, s := range samples {
			values[i] = value(s)
		}
		peak := slices.Max(values)
		all = append(all, chart{Title: title, Headline: formatNumber(values[len(values)-1]), Max: formatNumber(peak), Line: linePath(values, peak)})
		return &all[len(all)-1]
	}
	add("Grants/s", func(s sample) float64 { return float64(s.grants) / s.duration.Seconds() })
	waiterChart := add("Waiters", func(s sample) float64 { return float64(s.peakWaiters) })
	if waiters != nil { // a sample is the peak of a past interval, and omits the fast tier
		waiterChart.Headline = strconv.Itoa(waiters.Total())
	}
	// Contention is the share of a sample's acquires that had to queue. The divisor keeps it at or below 100%.
	add("Contention", func(s sample) float64 {
		return 100 * float64(s.queuedAcquires) / float64(max(s.grants, s.queuedAcquires, 1))
	}).Unit = "%"
	leaderChart := add("Raft leader changes", func(s sample) float64 { return float64(s.leaderChanges) })
	totalChanges := 0
	for _, s := range samples {
		totalChanges += s.leaderChanges
	}
	leaderChart.Headline = strconv.Itoa(totalChanges) // this chart shows the total instead of the last sample
	return all, drawLatency(samples), samples[0].start
}

// linePath returns an SVG path through values, from left to right, scaled so that peak is at the top.
func linePath(values []float64, peak float64) string {
	if len(values) == 1 {
		values = append(values, values[0])
	}
	if peak == 0 {
		peak = 1
	}
	var b strings.Builder
	for i, v := range values {
		x := chartWidth * float64(i) / float64(len(values)-1)
		y := 1 + (chartHeight-2)*(1-v/peak) // a margin of 1 at the top and the bottom
		fmt.Fprintf(&b, "%c%.1f %.1f", "ML"[min(i, 1)], x, y)
	}
	return b.String()
}

// formatNumber rounds v to an integer, or to one decimal if it is a fraction below 10.
func formatNumber(v float64) string {
	if v >= 10 || v == float64(int(v)) {
		return strconv.Itoa(int(v + .5))
	}
	return strconv.FormatFloat(v, 'f', 1, 64)
}
