package discovery

import (
	"maps"
	"time"

	"github.com/quorumlock/quorumlock/internal/discovery/report"
)

// maxCatchUpDoublings bounds how often the patience with one instance doubles.
const maxCatchUpDoublings = 5

// A catchUpWatch tells a leader which new replicas have stopped catching up. Their instances may still respond, so
// silence does not show that. See "An interrupted invitation" in docs/design/membership.md. Its times are uptimes.
type catchUpWatch struct {
	patience time.Duration // for the first replica of an instance

	replicas map[uint64]*catchUp // by ID
	givenUp  map[string]int      // by address, the number of replicas that were given up
}

// A catchUp is what the leader has seen of one replica.
type catchUp struct {
	progress   uint64 // see report.RaftState
	progressAt time.Duration
	isStuck    bool
}

// observe takes in the state of a non-voter, and reports whether the leader should give it up. isNews
// is true only the first time. state is nil if the member's instance does not report that replica.
func (w *catchUpWatch) observe(now time.Duration, m report.Member, state *report.ReplicaState) (isStuck, isNews bool) {
	hasCaughtUp := state != nil && state.Ready
	if hasCaughtUp { // from then on, only its silence counts
		delete(w.replicas, m.ID)
		return false, false
	}
	if w.replicas == nil {
		w.replicas = make(map[uint64]*catchUp)
		w.givenUp = make(map[string]int)
	}
	c := w.replicas[m.ID]
	if c == nil {
		c = &catchUp{progressAt: now}
		w.replicas[m.ID] = c
	}
	if c.isStuck { // its removal may have begun
		return true, false
	}
	if state != nil && state.Progress != c.progress {
		c.progress = state.Progress
		c.progressAt = now
	}
	// Some work shows no progress, such as opening a synced log on a slow disk. So each attempt gets twice the time.
	patience := w.patience << min(w.givenUp[m.Address], maxCatchUpDoublings)
	if now-c.progressAt >= patience {
		c.isStuck = true
		w.givenUp[m.Address]++
	}
	return c.isStuck, c.isStuck
}

// forgetFormer drops the replicas that are no members of c, and the addresses that have left the list.
func (w *catchUpWatch) forgetFormer(c *report.Cluster, isListed func(address string) bool) {
	maps.DeleteFunc(w.replicas, func(id uint64, _ *catchUp) bool { return !c.HasMember(id) })
	maps.DeleteFunc(w.givenUp, func(address string, _ int) bool { return !isListed(address) })
}
