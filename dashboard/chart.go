package dashboard

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The size of a chart in its own units; the page stretches it.
const (
	chartWidth  = 240
	chartHeight = 40
)

// A chart is a line through the samples of the last hour.
type chart struct {
	Title, Now, Most string
	Unit             string // follows Now and Most
	Line             string // an SVG path
}

// Area is the path around what lies below the line.
func (c chart) Area() string { return fmt.Sprintf("%sV%dH0Z", c.Line, chartHeight) }

// charts draws the last hour, or what there is of it. There are none until something was seen.
func (p *past) charts() (all []chart, latency latencyChart, begun time.Time) {
	p.mu.Lock()
	samples := slices.Clone(p.samples)
	p.mu.Unlock()
	if len(samples) == 0 {
		return nil, latency, begun
	}
	add := func(title string, value func(s sample) float64) *chart {
		values := make([]float64, len(samples))
		for i, s := range samples {
			values[i] = value(s)
		}
		most := slices.Max(values)
		all = append(all, chart{Title: title, Now: short(values[len(values)-1]), Most: short(most), Line: line(values, most)})
		return &all[len(all)-1]
	}
	add("Grants/s", func(s sample) float64 { return float64(s.grants) / s.took.Seconds() })
	add("Waiters", func(s sample) float64 { return float64(s.waiting) })
	add("Contention", func(s sample) float64 { return 100 * float64(s.queued) / float64(max(s.grants, s.queued, 1)) }).Unit = "%"
	elections, n := add("Leader changes", func(s sample) float64 { return float64(s.elections) }), 0
	for _, s := range samples {
		n += s.elections
	}
	elections.Now = strconv.Itoa(n)
	return all, drawLatency(samples), samples[0].begun
}

// line draws values from left to right, the largest at the top.
func line(values []float64, most float64) string {
	if len(values) == 1 {
		values = append(values, values[0])
	}
	if most == 0 {
		most = 1
	}
	var b strings.Builder
	for i, v := range values {
		x := chartWidth * float64(i) / float64(len(values)-1)
		y := 1 + (chartHeight-2)*(1-v/most)
		fmt.Fprintf(&b, "%c%.1f %.1f", "ML"[min(i, 1)], x, y)
	}
	return b.String()
}

// short writes a number with as many digits as one reads at a glance.
func short(v float64) string {
	if v >= 10 || v == float64(int(v)) {
		return strconv.Itoa(int(v + .5))
	}
	return strconv.FormatFloat(v, 'f', 1, 64)
}
