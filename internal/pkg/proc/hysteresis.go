package proc

import "time"

// A DelayFilter smooths a series of delays. The zero value is ready. It is not safe for concurrent use.
type DelayFilter struct{ samples [3]time.Duration } // newest first

// Add adds a sample.
func (f *DelayFilter) Add(d time.Duration) {
	f.samples = [3]time.Duration{d, f.samples[0], f.samples[1]}
}

// Median returns the median of the last three samples, which ignores a single outlier.
func (f *DelayFilter) Median() time.Duration {
	a, b, c := f.samples[0], f.samples[1], f.samples[2]
	return max(min(a, b), min(max(a, b), c))
}

// MaxOfMedianAndLatest returns an estimate that rises with the first high sample, but ignores a single low one.
func (f *DelayFilter) MaxOfMedianAndLatest() time.Duration { return max(f.Median(), f.samples[0]) }

// Max returns the highest of the last three samples.
func (f *DelayFilter) Max() time.Duration { return max(f.samples[0], f.samples[1], f.samples[2]) }

// A Hysteresis debounces a condition: On changes only after the condition has differed from it continuously for some
// time. The zero value is off.
type Hysteresis struct {
	On           bool          // the debounced value
	differingFor time.Duration // how long the condition has differed from On
}

// Observe records that the condition had the given value for the elapsed time. On flips once the condition has differed
// from it for threshold. Observe reports whether On changed.
func (h *Hysteresis) Observe(condition bool, elapsed, threshold time.Duration) (changed bool) {
	if condition == h.On {
		h.differingFor = 0
		return false
	}
	if h.differingFor += elapsed; h.differingFor < threshold {
		return false
	}
	h.On, h.differingFor = condition, 0
	return true
}
