package state

import "time"

// listedTimes says when the instance's own answers have named it at its present address. A process may run for minutes
// before it is listed, so its start proves nothing about a cached answer.
type listedTimes struct {
	wasListed bool
	first     time.Duration // the arrival of the first answer that named it

	isListed bool
	since    time.Duration // the arrival of the first answer that named it after the last answer that did not

	confirmedAt time.Duration // the request of the latest answer that named it, on the lease clock
}

// update takes in the latest answer, which was requested at askedAt on the lease clock.
func (l *listedTimes) update(now Time, isListed bool, askedAt time.Duration) {
	if isListed {
		l.confirmedAt = askedAt
	}
	if isListed && !l.wasListed {
		l.wasListed = true
		l.first = now.Uptime
	}
	if isListed && !l.isListed {
		l.since = now.Uptime
	}
	l.isListed = isListed
}

// ListedFor returns for how long every answer has named the instance. An answer that lacks the instance restarts the
// count, since the earlier answers may have named a former process at the same address.
func (s *State) ListedFor(now Time) time.Duration {
	if !s.listed.isListed {
		return 0
	}
	return now.Uptime - s.listed.since
}

// FirstListedAt returns when the first answer arrived that named the instance, or 0 if none has.
func (s *State) FirstListedAt() time.Duration { return s.listed.first }

// UnconfirmedFor returns the time since the instance requested the latest answer that named it, or else since its start.
// It counts a suspend of the machine, as a lease does.
func (s *State) UnconfirmedFor(now Time) time.Duration {
	if !s.listed.wasListed {
		return now.Uptime
	}
	return now.Lease - s.listed.confirmedAt
}
