package election

import (
	"time"

	"github.com/quorumlock/quorumlock/internal/spread"
)

// A loadReport keeps the loads in a member's report up to date. Each change is an entry in the cluster's log, so it ignores
// small ones.
type loadReport struct {
	keys *keySet

	current  *spread.Load
	sampleAt time.Time
	starts   uint64 // of the keySet, at the last update
}

func newLoadReport(keys *keySet) *loadReport {
	return &loadReport{keys: keys, current: new(spread.Load)}
}

// update returns the loads to publish, and when to call it again.
func (l *loadReport) update(local spread.Local, now time.Time) (load *spread.Load, next time.Time) {
	// A change during a move would make the members divide the remaining keys in different ways.
	starts := l.keys.startsWithLoad.Load()
	hasNewKeys := starts != l.starts && len(local.Claims) == 0
	isSampleDue := !now.Before(l.sampleAt)
	if local.State != spread.Stopping && (hasNewKeys || isSampleDue) {
		if loads := l.keys.loads(isSampleDue, now); hasNewKeys || !l.current.Describes(loads) {
			l.current = l.current.Next(loads)
			l.starts = starts
		}
	}
	if isSampleDue {
		l.sampleAt = now.Add(spread.UntilMultiple(spread.SampleInterval, now))
	}
	return l.current, l.sampleAt
}

// loads returns the loads of the keys that have started in this member, or nil if none has any. It first samples their
// progress, if asked to.
func (s *keySet) loads(mustSample bool, now time.Time) (all []spread.KeyLoad) {
	failing := s.failures.keys()
	s.mu.Lock()
	defer s.mu.Unlock()
	var isLoaded bool
	for key, r := range s.runners {
		if r.meter != nil {
			if mustSample {
				r.meter.Sample(r.progress.Load(), failing[key], now)
			}
			isLoaded = isLoaded || r.meter.Load > 0
		}
	}
	if !isLoaded {
		return nil
	}
	for key, r := range s.runners {
		if r.meter != nil {
			all = append(all, spread.KeyLoad{Key: key, Load: r.meter.Load, Noise: r.meter.Noise})
		}
	}
	return all
}
