package session

import (
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/internal/session/admission"
)

// A scheduling delay of at least 1/starvationDivisor of the local lease (the time for which a process may use its
// locks without a renewal) may have contributed to a session's loss.
const starvationDivisor = 20

// explainCPUStarvation returns the error for an expired local lease of the given length. That is err, with a note about
// CPU starvation if there was any. err usually says that the quorum is unreachable. But a badly starved process
// receives no message in time, so it cannot tell whether the quorum is reachable. In that case the note replaces the
// text of err.
func (m *Manager) explainCPUStarvation(err error, lease time.Duration) error {
	worst := m.Scheduling.MaxDelay()
	delay := m.Scheduling.SustainedDelay() // the median delay, if it has been high for a while
	switch {
	case worst < max(lease/starvationDivisor, proc.StarvationThreshold):
	case admission.CPUWaitsPerRenewal*worst >= lease/2: // enough to explain the loss
		return starvedError{worst, err}
	default:
		delay = worst
	}
	if delay > 0 {
		return fmt.Errorf("%w; this process was also starved of CPU: its goroutines waited %v to run", err, proc.RoundForDisplay(delay))
	}
	return err
}

// A starvedError blames CPU starvation. It wraps the error that would otherwise have been reported.
type starvedError struct {
	delay time.Duration
	cause error
}

func (e starvedError) Error() string {
	return fmt.Sprintf("this process was starved of CPU, or stopped: its goroutines waited up to %v to run", proc.RoundForDisplay(e.delay))
}

func (e starvedError) Unwrap() error { return e.cause }
