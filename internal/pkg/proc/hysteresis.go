package proc

import "time"

// A DelayFilter smooths a series of delays. The zero value is ready. It is not safe for concurrent use.
type DelayFilter struct{ samples [3]time.Duration } // the newest first

// Add adds a sample.
func (f *DelayFilter) Add(d time.Duration) {
	f.samples = [3]time.Duration{d, f.samples[0], f.samples[1]}
}

// Median is that of the last three samples, so a single pause does not move it.
func (f *DelayFilter) Median() time.Duration {
	a, b, c := f.samples[0], f.samples[1], f.samples[2]
	return max(min(a, b), min(max(a, b), c))
}

// Upper is the median, or the last sample if that is higher.
func (f *DelayFilter) Upper() time.Duration { return max(f.Median(), f.samples[0]) }

// Max is the highest of the last three samples.
func (f *DelayFilter) Max() time.Duration { return max(f.samples[0], f.samples[1], f.samples[2]) }

// A Hysteresis follows a condition once that has held, or failed, for some time without a break. The zero value is off.
type Hysteresis struct {
	On       bool
	contrary time.Duration // for how long the condition has differed from On
}

// Observe takes the condition as it was for a span of time, and reports whether On has changed.
func (h *Hysteresis) Observe(condition bool, span, needed time.Duration) (changed bool) {
	if condition == h.On {
		h.contrary = 0
		return false
	}
	if h.contrary += span; h.contrary < needed {
		return false
	}
	h.On, h.contrary = condition, 0
	return true
}
