package discovery

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
	"github.com/quorumlock/quorumlock/internal/discovery/timing"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// This file compares the wall clocks of the instances. See docs/design/discovery-takeover.md, "Clocks".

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
	offset = slices.Sorted(slices.Values(offsets))[len(offsets)/2]
	agreeing := 0
	for _, other := range offsets {
		if (other - offset).Abs() <= timing.ClockTolerance {
			agreeing++
		}
	}
	return offset, agreeing > 1 && 2*agreeing > len(offsets)
}

// A clockComparison has readings of other clocks. Unlike an offset, it stays true when this process's wall clock is set.
type clockComparison struct {
	env *proc.Env

	mu       sync.Mutex // a leaf lock
	readings []peerClock
}

// update replaces the reading of a clock, if that clock is part of the comparison.
func (c *clockComparison) update(latest peerClock) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, r := range c.readings {
		if r.address == latest.address {
			c.readings[i] = latest
		}
	}
}

// medianAt applies median to this process's clock and the readings. now is the lease clock.
func (c *clockComparison) medianAt(wall time.Time, now time.Duration) (offset time.Duration, isAgreed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	offsets := []time.Duration{0}
	for _, r := range c.readings {
		offsets = append(offsets, r.offset(wall, now))
	}
	return median(offsets)
}

// offsetAt returns what must be added to wall, which was just read, to get the median clock.
func (c *clockComparison) offsetAt(wall time.Time) time.Duration {
	offset, _ := c.medianAt(wall, c.env.LeaseClock())
	return offset
}

// clocks is what an instance knows about the time. Instance.mu guards it.
type clocks struct {
	env        *proc.Env                   // has this process's clocks
	nameOf     func(address string) string // for the warnings
	agreed     reading                     // of the time on which most clocks agree
	outlier    string                      // describes another instance's wrong clock, if this one has compared them
	compared   chan struct{}               // closed once this instance has led or heard from a leader
	ofFounding *clockComparison            // yields the first token of the last cluster that this instance has proposed; may be nil
}

func (c *clocks) set(agreed reading, outlier string) {
	c.agreed = agreed
	c.outlier = outlier
	if !proc.IsClosed(c.compared) {
		close(c.compared)
	}
}

// A peerClock is a recent reading of another instance's clock.
type peerClock struct {
	address string
	reading
}

// compare compares this instance's clock with the other clocks. It records the agreed time, unless there are fewer than
// quorum clocks.
func (c *clocks) compare(others []peerClock, quorum int) *clockComparison {
	comparison := &clockComparison{env: c.env, readings: slices.Clone(others)}
	numClocks := 1 + len(others)
	if c.agreed.unixMilli != 0 && numClocks%2 == 0 { // it breaks a tie
		comparison.readings = append(comparison.readings, peerClock{reading: c.agreed})
	}
	if numClocks < quorum {
		return comparison
	}

	wall := c.env.Clock.Now()
	now := c.env.LeaseClock()
	offset, isAgreed := comparison.medianAt(wall, now)
	var agreed reading
	var reference time.Duration
	if isAgreed {
		agreed = reading{wall.Add(offset).UnixMilli(), now, now}
		reference = offset
	}
	outlier := ""
	for _, other := range others {
		if lead := other.offset(wall, now) - reference; lead.Abs() > timing.ClockTolerance {
			outlier = c.describe(other.address, lead, isAgreed)
			break
		}
	}
	c.set(agreed, outlier)
	return comparison
}

// agreedTime returns the time on which most clocks agree in Unix milliseconds, or 0 if there is none.
func (c *clocks) agreedTime() int64 {
	if c.agreed.unixMilli == 0 {
		return 0
	}
	return c.env.Clock.Now().Add(-c.lead()).UnixMilli()
}

// lead implements Instance.ClockLead.
func (c *clocks) lead() time.Duration {
	if c.agreed.unixMilli != 0 {
		if offset := c.agreed.offset(c.env.Clock.Now(), c.env.LeaseClock()); offset.Abs() > timing.ClockTolerance {
			return -offset
		}
	}
	return 0
}

// warning names a wrong clock, or returns "".
func (c *clocks) warning(ownAddress string) string {
	if lead := c.lead(); lead != 0 {
		return c.describe(ownAddress, lead, true /* isAgreed */)
	}
	return c.outlier
}

func (c *clocks) describe(address string, lead time.Duration, isAgreed bool) string {
	direction := "ahead of"
	if lead < 0 {
		direction = "behind"
	}
	reference := "this instance's"
	if isAgreed {
		reference = "most instances'"
	}
	return fmt.Sprintf("the clock at %s is %v %s %s: synchronize the clocks", c.nameOf(address), lead.Abs().Round(time.Second), direction, reference)
}

// compareClocksLocked calls clocks.compare with the clocks at the given addresses that were read lately.
func (in *Instance) compareClocksLocked(addresses []string, quorum int) *clockComparison {
	now := in.LeaseClock()
	var others []peerClock
	for _, address := range addresses {
		c := in.contacts.byAddress[address]
		wasRead := c != nil && c.clock.unixMilli != 0
		if wasRead && now-c.clock.to < in.silenceLimit() {
			others = append(others, peerClock{address, c.clock})
		}
	}
	return in.clocks.compare(others, quorum)
}

// leadClocksLocked compares the clocks of the cluster's instances, if this one leads it.
func (in *Instance) leadClocksLocked() {
	if !in.hasLeaderLocked() || !in.state.IsLeader() {
		return
	}
	var followers []string
	for address, p := range in.state.Peers {
		if p.Report != nil && p.Report.Follows(in.state.Cluster()) {
			followers = append(followers, address)
		}
	}
	slices.Sort(followers)
	in.compareClocksLocked(followers, len(in.state.Cluster().Members)/2+1)
}

// readClockLocked takes in the clocks in r, which answers a request that was sent at askedAt on the lease clock.
func (in *Instance) readClockLocked(r *report.Report, askedAt time.Duration) {
	now := in.LeaseClock()
	latest := reading{r.Clock, askedAt, now}
	in.contacts.atLocked(r.Address).clock = latest
	if in.clocks.ofFounding != nil && latest.unixMilli != 0 { // the other clocks may be set during the grace period too
		in.clocks.ofFounding.update(peerClock{r.Address, latest})
	}
	if r.Address == in.state.Leader() && r.Follows(in.state.Cluster()) {
		in.clocks.set(reading{r.AgreedTime, askedAt, now}, "")
	}
}

// ClocksCompared returns a channel that is closed once ClockLead is known.
func (in *Instance) ClocksCompared() <-chan struct{} { return in.clocks.compared }

// ClockLead returns by how much this process's wall clock is ahead of most others, or 0 if it is not known to be wrong.
func (in *Instance) ClockLead() time.Duration {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.clocks.lead()
}
