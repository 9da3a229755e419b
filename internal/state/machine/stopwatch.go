package machine

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/histogram"
	"github.com/quorumlock/quorumlock/locktype"
)

// A stopwatch measures how long it takes to apply entries. Machine.mu guards it. A nil stopwatch measures nothing.
type stopwatch struct {
	now       func() time.Time
	durations locktype.Histogram
}

func (w *stopwatch) start() (t time.Time) {
	if w != nil {
		t = w.now()
	}
	return t
}

func (w *stopwatch) stop(start time.Time) {
	if w != nil {
		histogram.ObserveTime(&w.durations, w.now().Sub(start))
	}
}

// ApplyTimes returns a histogram of the time spent applying entries. Measuring starts with the first call.
func (m *Machine) ApplyTimes(now func() time.Time) *locktype.Histogram {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stopwatch == nil {
		m.stopwatch = &stopwatch{now: now}
	}
	durations := m.stopwatch.durations
	return &durations
}
