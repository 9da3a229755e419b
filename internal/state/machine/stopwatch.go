package machine

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/histogram"
	"github.com/quorumlock/quorumlock/locktype"
)

// A stopwatch measures how long applying takes. The state machine's lock guards it.
// A nil one measures nothing.
type stopwatch struct {
	now   func() time.Time
	taken locktype.Histogram
}

func (w *stopwatch) begin() (t time.Time) {
	if w != nil {
		t = w.now()
	}
	return t
}

func (w *stopwatch) end(begun time.Time) {
	if w != nil {
		histogram.ObserveTime(&w.taken, w.now().Sub(begun))
	}
}

// ApplyTimes returns what it took to apply entries since it was first called.
func (m *Machine) ApplyTimes(now func() time.Time) *locktype.Histogram {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stopwatch == nil {
		m.stopwatch = &stopwatch{now: now}
	}
	taken := m.stopwatch.taken
	return &taken
}
