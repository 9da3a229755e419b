package wire

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
	"github.com/quorumlock/quorumlock/queue"
)

// The format versions that introduced two state flags of a lock request. queue.Lingers means that the process may cache
// the lock: it keeps the lock after a local unlock, to reuse it. queue.Repeated means that several RPCs made the
// request. Newer flags have higher bits.
const (
	lingersVersion  = 5
	repeatedVersion = 7
)

// claims decodes a list of at most limit claims (lock requests): the holders or the waiters of one lock.
func (s *SnapshotReader) claims(limit int, what string) []*queue.Claim {
	r := &s.r
	n := r.arrayLen(limit, what)
	var list []*queue.Claim
	for i := 0; i < n && r.err == nil; i++ {
		c := s.claim()
		if r.err == nil && !c.Mode.Valid() {
			r.fail("claim in mode %d", c.Mode)
		}
		list = append(list, c)
	}
	return list
}

// claim decodes and validates one claim. A plain claim (exclusive, on one name, without options) has 7 fields, and any
// other has 15. The session ID counts as three fields.
func (s *SnapshotReader) claim() *queue.Claim {
	r := &s.r
	fields := r.arrayLen(15, "claim")
	if r.err == nil && fields != 7 && (fields != 15 || s.version < 2) {
		r.fail("claim with %d fields", fields)
	}
	c := &queue.Claim{
		Session: r.session(),
		Seq:     r.uint(),
		Mode:    queue.Mode(r.uint8()),
		Token:   fencing.Token(r.uint()),
		At:      r.int(), // Unix milliseconds: when a waiter started to wait, or when a holder was granted the lock
	}
	if fields == 7 {
		if r.err == nil && c.Mode != queue.Exclusive {
			r.fail("claim in mode %d with %d fields", c.Mode, fields)
		}
		return c
	}
	permits := r.uint()                           // number of semaphore permits requested
	n := r.arrayLen(MaxPermits, "permit indexes") // c.Slots holds the index of each permit granted
	for i := 0; i < n && r.err == nil; i++ {
		c.Slots = append(c.Slots, r.uint32())
		if c.Slots[i] >= MaxPermits {
			r.fail("permit index %d is too high", c.Slots[i])
		}
	}
	if permits > MaxPermits || (permits > 0) != (c.Mode == queue.Counted) {
		r.fail("%d permits in mode %s", permits, c.Mode)
	}
	c.Permits = uint32(permits)
	// queue.Terms holds the time limits of a hold. Delay is how long grants are blocked after the hold is lost.
	if timeLimits := (queue.Terms{MaxHold: r.duration(), MinHold: r.duration(), Delay: r.duration()}); timeLimits != (queue.Terms{}) {
		c.Terms = &timeLimits
	}
	c.State = queue.State(r.uint8())
	// Also reject flags that are newer than the snapshot's version.
	if !validState(c.State, timeLimitsOf(c)) || s.version < lingersVersion && c.State >= queue.Lingers ||
		s.version < repeatedVersion && c.State >= queue.Repeated {
		r.fail("claim state %d is invalid with time limits %v in version %d", c.State, timeLimitsOf(c), s.version)
	}
	s.addPart(c, r.uint())
	if c.Is(queue.Lingers) && (c.Mode != queue.Exclusive || c.Joint()) { // Lingers asks to cache the lock, which must be exclusive and on one name
		r.fail("cached claim in mode %s or on several names", c.Mode)
	}
	c.Value = r.text(MaxValue, "value")
	if r.err == nil && c.Plain() {
		r.fail("plain claim in the long encoding")
	}
	return c
}

// validState reports whether a claim with the time limits t can have the state flags s. The flags are:
//
//	Started   the timer of MaxHold is running
//	Matured   MinHold has elapsed
//	Leaving   released before MinHold elapsed; removed when it elapses, so never Matured too
//	Lingers   the process may cache the lock and reuse it after a release
//	Tries     a non-blocking request
//	Repeated  requested by several RPCs, as when a caller retries
func validState(s queue.State, t queue.Terms) bool {
	is := func(which queue.State) bool { return s&which != 0 }
	switch {
	case is(^(queue.Started | queue.Matured | queue.Leaving | queue.Lingers | queue.Tries | queue.Repeated)):
		return false
	case is(queue.Lingers) && t.MaxHold+t.MinHold > 0:
		return false
	case is(queue.Started) && t.MaxHold == 0, is(queue.Matured|queue.Leaving) && t.MinHold == 0:
		return false
	}
	return !is(queue.Matured) || !is(queue.Leaving)
}

// addPart records c as one part of a request for the given number of names. It does nothing for a single name.
func (s *SnapshotReader) addPart(c *queue.Claim, parts uint64) {
	if parts < 2 || parts > MaxNames || s.r.err != nil {
		if parts != 1 {
			s.r.fail("claim on %d names", parts)
		}
		return
	}
	queue.Join([]*queue.Claim{c}) // mark c as part of a multi-name request (c.Joint) now; the other parts are linked at the end of the snapshot
	id := requestKey{c.Session, c.Seq}
	p := s.parts[id]
	if p == nil {
		p = &partialRequest{want: int(parts)}
		s.parts[id] = p
	}
	if p.claims = append(p.claims, c); len(p.claims) > p.want || int(parts) != p.want {
		s.r.fail("claim %s/%d has too many parts", c.Session, c.Seq)
	}
}

// duration reads a duration in milliseconds of at most MaxDuration.
func (r *reader) duration() time.Duration {
	ms := r.uint()
	if ms > uint64(MaxDuration/time.Millisecond) {
		r.fail("duration of %d ms exceeds the maximum", ms)
		return 0
	}
	return time.Duration(ms) * time.Millisecond
}
