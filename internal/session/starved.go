package session

import (
	"fmt"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/sessions"
)

const (
	// renewalWaits is how often a process waits for a processor between sending a renewal and seeing it applied, as a rule.
	renewalWaits = 4
	// blameShare is the part of its trust from which a scheduling delay counts as the cause of a session's loss.
	blameShare = 20
)

// renewEvery is how long after a renewal the next one is due. A starved process sees it applied later, so it sends it earlier.
func (hr *Manager) renewEvery(ttl time.Duration) time.Duration {
	every := sessions.RenewEvery(ttl)
	return max(every-hr.Scheduling.Slack(renewalWaits), every/4)
}

// blameStarvation returns why a session with so much trust was not renewed. A starved process hears nobody in time, so what it
// believes of the quorum is left out of the text.
func (hr *Manager) blameStarvation(why error, trust time.Duration) error {
	if worst := hr.Scheduling.MaxDelay(); worst >= max(trust/blameShare, proc.StarvationThreshold) {
		return starvedError{worst, why}
	}
	if delay := hr.Scheduling.Starved(); delay > 0 {
		return fmt.Errorf("%w; this process was also starved of CPU: its goroutines waited %v to run", why, proc.RoundDelay(delay))
	}
	return why
}

// A starvedError matches what a process that was not starved would have been told.
type starvedError struct {
	delay time.Duration
	seen  error
}

func (e starvedError) Error() string {
	return fmt.Sprintf("this process was starved of CPU, or stopped: its goroutines waited up to %v to run", proc.RoundDelay(e.delay))
}

func (e starvedError) Unwrap() error { return e.seen }
