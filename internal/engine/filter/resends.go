package filter

import (
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// A resendFilter drops a Replicate message whose original is still in flight. At each heartbeat response from a
// follower that has not acknowledged everything, dragonboat sends another Replicate, either empty or with all the
// unacknowledged entries. A congested connection would therefore get even more traffic. Raft treats the drop as message
// loss, and a later heartbeat response triggers another resend.
type resendFilter struct {
	cfg  *Config
	last map[uint64]sentReplicate // by shard
}

type sentReplicate struct {
	term, commit         uint64
	prevIndex, lastIndex uint64 // the index before the first entry, and the index of the last
	at                   time.Time
}

// outgoing drops a resend that follows its original within two round trips.
func (f *resendFilter) outgoing(m *raftpb.Message) bool {
	if m.Type != raftpb.Replicate {
		return true
	}
	now := time.Now()
	next := sentReplicate{term: m.Term, commit: m.Commit, prevIndex: m.LogIndex, lastIndex: m.LogIndex + uint64(len(m.Entries)), at: now}
	if last := f.last[m.ShardID]; next.repeats(last) && now.Sub(last.at) < 2*f.cfg.RoundTrip(m.To) {
		return false
	}
	f.last[m.ShardID] = next
	return true
}

// repeats reports whether s is a resend of last: it starts with the same entries, or it is empty and has the same last
// index and commit index.
func (s sentReplicate) repeats(last sentReplicate) bool {
	if s.term != last.term {
		return false
	}
	if s.prevIndex == s.lastIndex {
		return s.lastIndex == last.lastIndex && s.commit == last.commit
	}
	return s.prevIndex == last.prevIndex && last.lastIndex > last.prevIndex
}
