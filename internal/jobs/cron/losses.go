package cron

import "math"

// Losses say when a job last lost a run, in whole seconds. cronmark.Loss holds them, because later runs overwrite the evidence
// in the other registers.
type Losses struct {
	SkippedAt int64 // when a process found a skipped run
	FailedAt  int64 // when a run failed with no retry left
}

// A tick has each time as the seconds since lossEpoch, in lossBits bits.
const (
	lossEpoch = 946_684_800_000 // the start of the year 2000
	lossBits  = 31
	maxLoss   = 1<<lossBits - 1
)

// Merge returns the later of each time, rounded as in a tick.
func (l Losses) Merge(other Losses) Losses {
	merged := Losses{SkippedAt: max(l.SkippedAt, other.SkippedAt), FailedAt: max(l.FailedAt, other.FailedAt)}
	return parseLosses(merged.Tick())
}

// Tick encodes l so that it grows with either time. It is negative, so that no release takes it for a time in the future.
func (l Losses) Tick() int64 {
	seconds := func(t int64) int64 { return min(max(t-lossEpoch, 0)/1000, maxLoss) }
	return math.MinInt64 | seconds(l.SkippedAt)<<lossBits | seconds(l.FailedAt)
}

func parseLosses(tick int64) Losses {
	timeOf := func(seconds int64) int64 {
		if seconds == 0 {
			return 0
		}
		return lossEpoch + 1000*seconds
	}
	return Losses{SkippedAt: timeOf(tick >> lossBits & maxLoss), FailedAt: timeOf(tick & maxLoss)}
}

// Plausible returns l without the times that a clock has recorded while it was ahead. They would keep an alert firing.
func (r *Record) Plausible(l Losses) Losses {
	if l.SkippedAt > r.limit {
		l.SkippedAt = 0
	}
	if l.FailedAt > r.limit {
		l.FailedAt = 0
	}
	return l
}
