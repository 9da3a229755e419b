package discovery

import (
	"fmt"
	"slices"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// This file compares the wall clocks of the instances. See docs/design/discovery.md, "Clocks".

// A reading is what a wall clock showed at some moment between two values of the lease clock. The zero value is none.
type reading struct {
	unixMilli int64
	from, to  time.Duration
}

// offset returns by how much that clock is at least ahead of wall, or behind it if the result is negative. So a delayed
// message makes no clock look wrong. now is the lease clock.
func (r reading) offset(wall time.Time, now time.Duration) time.Duration {
	lead := time.UnixMilli(r.unixMilli).Sub(wall)
	return min(max(0, lead+now-r.to), lead+now-r.from)
}

// median returns the median of offsets, or the later of the two middle ones, so that a founding rather skips a
// run than repeats it. isAgreed reports whether at least two offsets, and most, agree with it.
func median(offsets []time.Duration) (offset time.Duration, isAgreed bool) {
	offset, agreeing := slices.Sorted(slices.Values(offsets))[len(offsets)/2], 0
	for _, other := range offsets {
		if (other - offset).Abs() <= timing.ClockTolerance {
			agreeing++
		}
	}
	return offset, agreeing > 1 && 2*agreeing > len(offsets)
}

// clocks is what an instance knows about the time. Instance.mu guards it.
type clocks struct {
	agreed   reading       // of the time on which most clocks agree
	outlier  string        // describes another instance's wrong clock, if this one has compared them
	compared chan struct{} // closed once this instance has led or heard from a leader
}

func (c *clocks) set(agreed reading, outlier string) {
	if c.agreed, c.outlier = agreed, outlier; !proc.IsClosed(c.compared) {
		close(c.compared)
	}
}

// compareClocksLocked returns the offset of the median clock among this instance and those at the given addresses. It
// records the agreed time, unless fewer than quorum clocks were read lately.
func (in *Instance) compareClocksLocked(addresses []string, quorum int) time.Duration {
	wall, now := in.Clock.Now(), in.LeaseClock()
	sources, offsets := []string{in.address}, []time.Duration{0}
	for _, address := range addresses {
		if c := in.contacts[address]; c != nil && c.clock.unixMilli != 0 && now-c.clock.to < in.silenceLimit() {
			sources, offsets = append(sources, address), append(offsets, c.clock.offset(wall, now))
		}
	}
	if last := in.clocks.agreed; last.unixMilli != 0 && len(offsets)%2 == 0 { // it breaks a tie
		offsets = append(offsets, last.offset(wall, now))
	}
	offset, isAgreed := median(offsets)
	if len(sources) < quorum {
		return offset
	}
	agreed, outlier, reference := reading{}, "", time.Duration(0)
	if isAgreed {
		agreed, reference = reading{wall.Add(offset).UnixMilli(), now, now}, offset
	}
	for i := len(sources) - 1; i > 0; i-- {
		if lead := offsets[i] - reference; lead.Abs() > timing.ClockTolerance {
			outlier = in.describeClock(sources[i], lead, isAgreed)
		}
	}
	in.clocks.set(agreed, outlier)
	return offset
}

// leadClocksLocked compares the clocks of the cluster's instances, if this one leads it.
func (in *Instance) leadClocksLocked() {
	f := &in.following
	if !in.hasLeaderLocked() || f.leader != in.address {
		return
	}
	var followers []string
	for address, c := range in.contacts {
		if c.report != nil && c.report.Follows(f.cluster) {
			followers = append(followers, address)
		}
	}
	slices.Sort(followers)
	in.compareClocksLocked(followers, len(f.cluster.Members)/2+1)
}

// readClockLocked takes in the clocks in r, which answers a request that was sent at askedAt on the lease clock.
func (in *Instance) readClockLocked(r *report.Report, askedAt time.Duration) {
	now := in.LeaseClock()
	in.contactLocked(r.Address).clock = reading{r.Clock, askedAt, now}
	if f := &in.following; r.Address == f.leader && r.Follows(f.cluster) {
		in.clocks.set(reading{r.AgreedTime, askedAt, now}, "")
	}
}

// agreedTimeLocked returns the time on which most clocks agree in Unix milliseconds, or 0 if there is none.
func (in *Instance) agreedTimeLocked() int64 {
	if in.clocks.agreed.unixMilli == 0 {
		return 0
	}
	return in.Clock.Now().Add(-in.clockLeadLocked()).UnixMilli()
}

// ClocksCompared returns a channel that is closed once ClockLead is known.
func (in *Instance) ClocksCompared() <-chan struct{} { return in.clocks.compared }

// ClockLead returns by how much this process's wall clock is ahead of most others, or 0 if it is not known to be wrong.
func (in *Instance) ClockLead() time.Duration {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.clockLeadLocked()
}

func (in *Instance) clockLeadLocked() time.Duration {
	if agreed := in.clocks.agreed; agreed.unixMilli != 0 {
		if offset := agreed.offset(in.Clock.Now(), in.LeaseClock()); offset.Abs() > timing.ClockTolerance {
			return -offset
		}
	}
	return 0
}

// clockWarningLocked names a wrong clock, or returns "".
func (in *Instance) clockWarningLocked() string {
	if lead := in.clockLeadLocked(); lead != 0 {
		return in.describeClock(in.address, lead, true /* isAgreed */)
	}
	return in.clocks.outlier
}

func (in *Instance) describeClock(address string, lead time.Duration, isAgreed bool) string {
	direction, reference := "ahead of", "this instance's"
	if lead < 0 {
		direction = "behind"
	}
	if isAgreed {
		reference = "most instances'"
	}
	return fmt.Sprintf("the clock at %s is %v %s %s: synchronize the clocks", in.nameOf(address), lead.Abs().Round(time.Second), direction, reference)
}
