package machine

import (
	"slices"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/lockfsm"
	"github.com/quorumlock/quorumlock/internal/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// Describe shows a lock without its times.
func Describe(state lockfsm.View, l *queue.Queue) locktype.LockInfo {
	info := locktype.LockInfo{
		Name: strings.Clone(l.Name), Mode: ModeOf(l), Limit: int(l.Limit()), Taken: int(l.Taken()), Holders: holders(state, l),
	}
	for c := range l.Waiters() {
		info.Waiters = append(info.Waiters, locktype.Waiter{
			Session: c.Session, Hold: c.Seq, Owner: state.Owner(c.Session), Replica: c.Session.Replica, Mode: c.Mode,
			Permits: int(c.Permits), Value: strings.Clone(c.Value), Names: namesOf(c), Since: time.UnixMilli(c.At),
		})
	}
	return info
}

func holders(state lockfsm.View, l *queue.Queue) (all []locktype.Holder) {
	for c := range l.Holders() {
		h := locktype.Holder{
			Session: c.Session, Hold: c.Seq, Owner: state.Owner(c.Session), Replica: c.Session.Replica, Mode: c.Mode,
			Token: c.Token, Value: strings.Clone(c.Value), Names: namesOf(c), AcquiredAt: time.UnixMilli(c.At),
			Released: c.Is(queue.Leaving), Lingers: c.Is(queue.Lingers),
		}
		h.Slots = Permits(c.Slots)
		if t := c.Terms; t != nil {
			h.MaxHold, h.MinHold, h.LockDelay = t.MaxHold, t.MinHold, t.Delay
		}
		all = append(all, h)
	}
	return all
}

// ModeOf returns the mode of a line's holders, or of who waits first.
func ModeOf(l *queue.Queue) (m queue.Mode) {
	for c := range l.Holders() {
		return c.Mode
	}
	for c := range l.Waiters() {
		return c.Mode
	}
	return 0
}

// namesOf returns the names of an acquisition that has several.
func namesOf(c *queue.Claim) (names []string) {
	if !c.Joint() {
		return nil
	}
	for _, p := range c.Parts() {
		names = append(names, strings.Clone(p.Queue().Name))
	}
	return names
}

// PermitsAndValue returns the permits that a claim has, and its value.
func PermitsAndValue(state lockfsm.View, id sessions.ID, name string, hold uint64) ([]int, string) {
	if c := state.Claim(id, name, hold); c != nil {
		return Permits(c.Slots), strings.Clone(c.Value)
	}
	return nil, ""
}

// Permits converts the permit slots of a claim.
func Permits(slots []uint32) (ints []int) {
	for _, slot := range slots {
		ints = append(ints, int(slot))
	}
	return ints
}

// HeldError tells why a name that is asked for cannot be had now. It does not look at
// those who wait: whoever is refused a long line would cost as much as the line is long.
// own is the claim that asks, if the log has it.
func HeldError(state lockfsm.View, own *queue.Claim, name string) *locktype.HeldError {
	e := &locktype.HeldError{Name: strings.Clone(name)}
	if l := state.Queue(name); l != nil {
		e.Holders, e.Limit, e.Taken, e.Delayed = holders(state, l), int(l.Limit()), int(l.Taken()), len(l.Delays()) > 0
		e.Ahead = l.Waiting()
		if len(e.Holders) > 0 {
			e.Mode = e.Holders[0].Mode
		}
	}
	if own != nil {
		e.Ahead = 0
		for _, p := range own.Parts() {
			if l := p.Queue(); l != nil && l.Name == name {
				e.Ahead = p.Ahead()
			}
		}
		// It may have been granted since its caller gave up: that is no other's hold.
		e.Holders = slices.DeleteFunc(e.Holders, func(x locktype.Holder) bool { return x.Session == own.Session && x.Hold == own.Seq })
	}
	return e
}

// JobInfo shows a job.
func JobInfo(j *wire.Job) locktype.JobInfo {
	return locktype.JobInfo{Name: j.Name, Tick: j.Tick, Replica: j.By.Replica, ClaimedAt: time.UnixMilli(j.At)}
}
