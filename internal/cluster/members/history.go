package members

import (
	"maps"
	"slices"
	"sync"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/limits"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
	"github.com/quorumlock/quorumlock/locktype"
)

// maxHistory is how many changes Status shows.
const maxHistory = 32

// A history has the changes of the first group's members that this replica has seen. Each replica with a list of addresses keeps
// one, so that an automatic change shows wherever an operator looks.
type history struct {
	*proc.Env
	moved chan struct{} // has a token when the members may have changed

	mu     sync.Mutex
	last   *raft.Membership // nil before the first look
	recent []locktype.MemberChange
	counts map[locktype.Step]uint64 // nil until somebody asks for stats
}

// historyLoop looks at the members after each change. A promotion makes no event, so it also polls while one is due.
func (ro *Roster) historyLoop() {
	if ro.local.Holder.Ready(ro.Ctx) != nil {
		return
	}
	for {
		m, err := ro.groups[0].membership(ro.Ctx)
		if err != nil {
			return // the node has ended, or has left the group
		}
		ro.history.observe(m)
		pause := MemberPause
		if len(m.Voters()) < limits.MaxVoters && slices.ContainsFunc(m.Members, func(x raft.Member) bool { return !x.Voting && !x.NonVoting }) {
			pause = ro.ElectionTimeout / 4
		}
		if !ro.Sleep(pause, ro.history.moved) {
			return
		}
	}
}

// observe records how m differs from the membership before it.
func (h *history) observe(m raft.Membership) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.last
	if before != nil && m.Last < before.Last {
		return
	}
	if h.last = &m; before == nil {
		if self := m.Member(h.ReplicaID()); self != nil && !self.Voting {
			h.recordLocked(self, locktype.StepAdded)
		}
		return
	}
	for _, id := range m.IDs() {
		if before.Member(id) == nil {
			h.recordLocked(m.Member(id), locktype.StepAdded)
		}
	}
	for _, id := range before.IDs() {
		if m.Member(id) == nil {
			h.recordLocked(before.Member(id), locktype.StepRemoved)
		}
	}
	for _, id := range m.Voters() {
		if !before.Votes(id) {
			h.recordLocked(m.Member(id), locktype.StepVotes)
		}
	}
}

func (h *history) recordLocked(member *raft.Member, step locktype.Step) {
	h.Log.Info("members changed", "replica", member.ID, "address", member.Address, "step", string(step))
	h.recent = append(h.recent, locktype.MemberChange{At: h.Clock.Now().Round(0), Replica: member.ID, Address: member.Address, Step: step})
	h.recent = h.recent[max(len(h.recent)-maxHistory, 0):]
	if h.counts != nil {
		h.counts[step]++
	}
}

// AddStatus fills in the latest changes of the members.
func (ro *Roster) AddStatus(s *locktype.Status) {
	ro.history.mu.Lock()
	defer ro.history.mu.Unlock()
	s.MemberChanges = slices.Clone(ro.history.recent)
}

// AddStats fills in how often the members have changed. The first call starts the counting.
func (ro *Roster) AddStats(s *locktype.Stats) {
	ro.history.mu.Lock()
	defer ro.history.mu.Unlock()
	if ro.history.counts == nil {
		ro.history.counts = make(map[locktype.Step]uint64)
	}
	if len(ro.history.counts) > 0 {
		s.MemberChanges = maps.Clone(ro.history.counts)
	}
}
