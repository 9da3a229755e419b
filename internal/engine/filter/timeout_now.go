package filter

import (
	"maps"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// takeovers repeats each TimeoutNow, as if the network had duplicated it, unless this replica declines leadership.
// Dragonboat ignores TimeoutNow while committed entries are waiting to be applied, and under load the leader's latest
// commit index arrives in the same batch. The leader accepts no proposals during a transfer, so this replica soon
// applies all entries, and a repeat then succeeds.
type takeovers struct {
	cfg *Config

	mu        sync.Mutex
	accepted  map[uint64]takeover // the last one, by shard
	declining bool
}

// A takeover is a TimeoutNow that was passed to dragonboat.
type takeover struct {
	term uint64
	at   time.Time
}

func (t *takeovers) incoming(m *raftpb.Message) bool {
	if m.Type != raftpb.TimeoutNow {
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.declining {
		m.Type = raftpb.NoOP
		return true
	}
	request, now := *m, time.Now()
	if m.Term >= t.accepted[m.ShardID].term {
		t.accepted[m.ShardID] = takeover{m.Term, now}
	}
	for _, divisor := range []time.Duration{200, 40, 8} {
		time.AfterFunc(t.cfg.ElectionTimeout/divisor, func() { t.repeat(request, now) })
	}
	return true
}

// mayRepeat bounds the repeats, whose timers may fire late. A late TimeoutNow could depose a leader that has abandoned
// the transfer, in favor of a replica that lacks its newest entries.
func (t *takeovers) mayRepeat(receivedAt time.Time) bool {
	return time.Since(receivedAt) < t.cfg.ElectionTimeout/3
}

func (t *takeovers) repeat(m raftpb.Message, receivedAt time.Time) {
	if leader, term := t.cfg.Leader(m.ShardID); leader == m.From && term == m.Term && t.mayRepeat(receivedAt) {
		t.cfg.Deliver(m)
	}
}

// DeclineLeadership turns every later TimeoutNow into a no-op. It reports whether an earlier one may still make this
// replica a leader.
func (c *Chain) DeclineLeadership() (takingOver bool) {
	t := &c.takeovers
	t.mu.Lock()
	defer t.mu.Unlock()
	t.declining = true
	maps.DeleteFunc(t.accepted, func(shard uint64, accepted takeover) bool {
		leader, term := t.cfg.Leader(shard)
		if term <= accepted.term { // no campaign has started yet
			return !t.mayRepeat(accepted.at)
		}
		return leader != 0 || time.Since(accepted.at) >= t.cfg.ElectionTimeout
	})
	return len(t.accepted) > 0
}
