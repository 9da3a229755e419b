package cron

import (
	"encoding/binary"
	"hash/crc32"
)

// A registration's fingerprint is only a sample, which misses a time that is added shortly after another. cronmark.Upcoming
// closes that gap. It has the format of a Registration, but its fingerprint covers every one of the next planned times.

// maxUpcoming is the number of those times. The mark is renewed halfway, so that it covers the times after the last run.
const maxUpcoming = 200

// upcoming describes the planned times of a schedule after Since.
type upcoming struct {
	Registration
	renewAt int64 // the planned time in the middle
}

// upcomingAfter hashes the planned times after since, for at most a year. Clusters store the hash, so it must not change.
func (s *Schedule) upcomingAfter(since int64) upcoming {
	probe := *s // an invalid answer about the future must not end the job today
	times := []int64{probe.Next(since)}
	for last := times[0]; last != 0 && len(times) < maxUpcoming; {
		last = probe.Next(last)
		times = append(times, last)
		if last > since+lookback {
			break
		}
	}
	var encoded []byte
	for _, t := range times {
		encoded = binary.BigEndian.AppendUint64(encoded, uint64(t))
	}
	u := upcoming{Registration{since, crc32.ChecksumIEEE(encoded) >> (32 - fingerprintBits)}, never}
	if hasEnded := times[len(times)-1] == 0; !hasEnded {
		u.renewAt = times[len(times)/2-1]
	}
	return u
}

// hasUpcoming reports whether cronmark.Upcoming belongs to the registration. An earlier release registers a schedule without it.
func (r *Record) hasUpcoming() bool {
	return r.Upcoming.Since != 0 && r.Upcoming.Since >= r.Registration.Since && r.Upcoming.Since <= r.limit
}

func (p *Planner) upcomingAfter(since int64) upcoming {
	if p.upcoming.Since != since {
		p.upcoming = p.Schedule.upcomingAfter(since)
	}
	return p.upcoming
}

// HasOwnSchedule reports whether the schedule in the record is this process's.
func (p *Planner) HasOwnSchedule(r *Record) bool {
	if r.hasUpcoming() && r.Upcoming != p.upcomingAfter(r.Upcoming.Since).Registration {
		return false
	}
	return p.matches(r.Registration)
}

// planUpcoming plans to store cronmark.Upcoming for this process's schedule, which must be registered by the record or the plan.
func (p *Planner) planUpcoming(plan *Plan, r *Record) {
	// Before the first run, the registration's sample suffices: it begins with the first planned time.
	if r.last() == 0 {
		return
	}
	isRegistering := plan.Registration != Registration{}
	if !isRegistering && r.hasUpcoming() && r.last() < p.upcomingAfter(r.Upcoming.Since).renewAt {
		return
	}
	since := max(r.last(), r.Registration.Since, plan.Registration.Since, r.Upcoming.Since+1)
	if since <= r.limit { // a time from a clock that was ahead could never be lowered
		plan.Upcoming = p.upcomingAfter(since).Registration
	}
}
