package machine

import (
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// Describe shows a lock without its times.
func Describe(state lockfsm.View, l *queue.Queue) locktype.LockInfo {
	info := locktype.LockInfo{
		Name: strings.Clone(l.Name), Mode: ModeOf(l), Limit: int(l.Limit()), Taken: int(l.Taken()), Holders: holders(state, l, l.Holding()),
	}
	for c := range l.Waiters() {
		info.Waiters = append(info.Waiters, locktype.Waiter{
			Session: c.Session, Hold: c.Seq, Owner: state.Owner(c.Session), Replica: c.Session.Replica, Mode: c.Mode,
			Permits: int(c.Permits), Value: strings.Clone(c.Value), Names: namesOf(c), Since: time.UnixMilli(c.At),
		})
	}
	return info
}

// holders returns the first holders of l, at most so many.
func holders(state lockfsm.View, l *queue.Queue, most int) []locktype.Holder {
	most = min(most, l.Holding())
	if most == 0 {
		return nil
	}
	first := make([]locktype.Holder, 0, most)
	for c := range l.Holders() {
		if first = append(first, holderOf(state, c)); len(first) == most {
			break
		}
	}
	return first
}

func holderOf(state lockfsm.View, c *queue.Claim) locktype.Holder {
	h := locktype.Holder{
		Session: c.Session, Hold: c.Seq, Owner: state.Owner(c.Session), Replica: c.Session.Replica, Mode: c.Mode,
		Token: c.Token, Value: strings.Clone(c.Value), Slots: Permits(c.Slots), Names: namesOf(c), AcquiredAt: time.UnixMilli(c.At),
		Released: c.Is(queue.Leaving), Lingers: c.Is(queue.Lingers),
	}
	if t := c.Terms; t != nil {
		h.MaxHold, h.MinHold, h.LockDelay = t.MaxHold, t.MinHold, t.Delay
	}
	return h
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

// JobInfo shows a job.
func JobInfo(j *wire.Job) locktype.JobInfo {
	return locktype.JobInfo{Name: j.Name, Tick: j.Tick, Replica: j.By.Replica, ClaimedAt: time.UnixMilli(j.At)}
}
