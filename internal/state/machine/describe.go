package machine

import (
	"math"
	"strings"
	"time"

	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
	"github.com/quorumlock/quorumlock/sessions"
)

// Describe converts a lock's queue into a LockInfo. It leaves the deadlines unset, because the state machine has no
// clock. In the result, Limit and Taken are the total and the used permits of a semaphore, and Hold is the sequence
// number of a lock request, whether it holds or waits.
func Describe(state lockfsm.View, q *queue.Queue) locktype.LockInfo {
	info := locktype.LockInfo{
		Name: strings.Clone(q.Name), Mode: ModeOf(q), Limit: int(q.Limit()), Taken: int(q.Taken()), Holders: holders(state, q, allHolders),
	}
	for c := range q.Waiters() {
		info.Waiters = append(info.Waiters, locktype.Waiter{
			Session: c.Session, Hold: c.Seq, Owner: state.Owner(c.Session), Replica: c.Session.Replica, Mode: c.Mode,
			Permits: int(c.Permits), Value: strings.Clone(c.Value), Names: namesOf(c), Since: time.UnixMilli(c.At),
		})
	}
	return info
}

// allHolders is the value of maxHolders that sets no limit.
const allHolders = math.MaxInt

// holders returns up to maxHolders holders of q, in grant order.
func holders(state lockfsm.View, q *queue.Queue, maxHolders int) []locktype.Holder {
	maxHolders = min(maxHolders, q.Holding())
	if maxHolders == 0 {
		return nil
	}
	list := make([]locktype.Holder, 0, maxHolders)
	for c := range q.Holders() {
		if list = append(list, holderOf(state, c)); len(list) == maxHolders {
			break
		}
	}
	return list
}

// holderOf converts a granted claim (lock request). Slots are the indexes of its semaphore permits.
func holderOf(state lockfsm.View, c *queue.Claim) locktype.Holder {
	h := locktype.Holder{
		Session: c.Session, Hold: c.Seq, Owner: state.Owner(c.Session), Replica: c.Session.Replica, Mode: c.Mode,
		Token: c.Token, Value: strings.Clone(c.Value), Slots: PermitIndexes(c.Slots), Names: namesOf(c), AcquiredAt: time.UnixMilli(c.At),
		Released: c.Is(queue.Leaving), // the hold remains only until its MinHold elapses
		Lingers:  c.Is(queue.Lingers), // the process may cache the lock for reuse
	}
	if timeLimits := c.Terms; timeLimits != nil {
		h.MaxHold, h.MinHold, h.LockDelay = timeLimits.MaxHold, timeLimits.MinHold, timeLimits.Delay
	}
	return h
}

// ModeOf returns the mode of the holders of q, or of its first waiter if there is no holder.
func ModeOf(q *queue.Queue) (m queue.Mode) {
	for c := range q.Holders() {
		return c.Mode
	}
	for c := range q.Waiters() {
		return c.Mode
	}
	return 0
}

// namesOf returns the names of a multi-name request, or nil for a single name.
func namesOf(c *queue.Claim) (names []string) {
	if !c.Joint() { // a single name
		return nil
	}
	for _, p := range c.Parts() {
		names = append(names, strings.Clone(p.Queue().Name))
	}
	return names
}

// PermitsAndValue returns the semaphore permit indexes and the published value of the claim (lock request) with number
// seq, or zero values if there is no such claim.
func PermitsAndValue(state lockfsm.View, id sessions.ID, name string, seq uint64) ([]int, string) {
	if c := state.Claim(id, name, seq); c != nil {
		return PermitIndexes(c.Slots), strings.Clone(c.Value)
	}
	return nil, ""
}

// PermitIndexes converts the permit indexes of a claim to ints.
func PermitIndexes(indexes []uint32) (ints []int) {
	for _, index := range indexes {
		ints = append(ints, int(index))
	}
	return ints
}

// JobInfo converts the record of a job to its API form. claimsFrom is the first planned time that the cluster does not
// skip, or 0.
func JobInfo(j *wire.Job, claimsFrom int64) locktype.JobInfo {
	return locktype.JobInfo{
		Name: j.Name, Tick: j.Tick, Replica: j.By.Replica, ClaimedAt: time.UnixMilli(j.At),
		Skipped: j.Call >= wire.ClaimTimeCalls && claimsFrom != 0 && j.Tick < claimsFrom, Restored: j.Call == 0,
	}
}
