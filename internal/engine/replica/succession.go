package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A succession starts an election as soon as a quorum of voters has lost the leader's process. It decides only when a
// voter campaigns, and ends no lease. See "A killed leader" in docs/design/engine.md.
type succession struct {
	r       *Replica
	changed proc.Broadcast // a notice has arrived

	mu      sync.Mutex
	notices map[uint64]map[uint64]lossNotice // the latest, by shard and sender
}

// A lossNotice says that the leader of a term has hung up on a voter, and that its port refuses that voter.
type lossNotice struct {
	term, lastIndex uint64
	at              time.Time // of its arrival
}

// lossNoticeLen is the length of a kindLossNotice frame: the shard ID, the term and the sender's last log index.
const lossNoticeLen = 3 * 8

// lifetime is how long a notice counts. Voters that lose a leader at different times must not add up to a quorum.
func (su *succession) lifetime() time.Duration { return su.r.electionTimeout / 4 }

// onHangUp is called when the last connection with a replica has ended. It does not block.
func (su *succession) onHangUp(replica uint64) {
	r := su.r
	terms := make(map[*shard]uint64) // of the groups that the replica leads
	for _, s := range r.shards {
		if leader, term := s.Leader(); leader == replica {
			terms[s] = term
		}
	}
	if len(terms) == 0 || !r.beginCall() {
		return
	}
	go func() {
		defer r.endCall()
		ctx, cancel := context.WithTimeout(context.Background(), su.lifetime())
		defer cancel()
		if !r.peers.Refuses(ctx, replica, r.registry.Address(replica)) {
			return
		}
		for s, term := range terms {
			r.calls.Go(func() { su.replace(s, leadership{replica, term}) })
		}
	}()
}

// replace tells the other voters of a group that this one has lost their leader. It campaigns if it is the best of a
// quorum that has.
func (su *succession) replace(s *shard, lost leadership) {
	r := su.r
	voters := sortedIDs(s.Members())
	if !slices.Contains(voters, r.id) || r.transport.raftDisabled.Load() {
		return
	}
	survivors := slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool { return id == lost.replica })
	su.announce(s, lost.term, survivors)

	// Two voters that chose from different quorums would split the vote. So each first waits for all notices, which may
	// need a new connection.
	stragglers := time.After(r.electionTimeout/50 + 4*r.peers.LongestRoundTrip())
	expired := time.After(su.lifetime())
	for needed := len(survivors); ; {
		changed := su.changed.Wait()
		if ranked := su.ranking(s.id, lost.term, survivors); len(ranked) >= needed && 2*len(ranked) > len(voters) {
			if ranked[0] == r.id {
				su.campaign(s, lost)
			}
			return
		}
		select {
		case <-changed:
		case <-stragglers:
			needed = 0
		case <-expired:
			return
		case <-r.closing:
			return
		}
	}
}

// announce gives this replica's notice to the voters, of which it is one.
func (su *succession) announce(s *shard, term uint64, voters []uint64) {
	r := su.r
	lastIndex, _ := r.transport.logStore.Last(s.id, r.id)
	var payload []byte
	for _, field := range []uint64{s.id, term, lastIndex} {
		payload = binary.BigEndian.AppendUint64(payload, field)
	}
	su.record(s.id, r.id, lossNotice{term, lastIndex, time.Now()})
	for _, id := range voters {
		if id != r.id {
			r.sendAsync(id, kindLossNotice, payload)
		}
	}
}

// handleNotice takes in a kindLossNotice frame.
func (su *succession) handleNotice(from uint64, payload []byte) error {
	if len(payload) < lossNoticeLen {
		return errInvalidMessage
	}
	field := func(i int) uint64 { return binary.BigEndian.Uint64(payload[8*i:]) }
	if su.r.shard(field(0)) == nil {
		return errInvalidMessage
	}
	su.record(field(0), from, lossNotice{field(1), field(2), time.Now()})
	return nil
}

func (su *succession) record(shard, from uint64, n lossNotice) {
	su.mu.Lock()
	defer su.mu.Unlock()
	if su.notices[shard] == nil {
		su.notices[shard] = make(map[uint64]lossNotice)
	}
	su.dropExpiredLocked(shard) // so that removed voters do not pile up
	su.notices[shard][from] = n
	su.changed.Notify()
}

func (su *succession) dropExpiredLocked(shard uint64) {
	maps.DeleteFunc(su.notices[shard], func(_ uint64, n lossNotice) bool { return time.Since(n.at) >= su.lifetime() })
}

// ranking returns the voters that have just lost the leader of a term. The longest log is first, since the others can
// vote for it.
func (su *succession) ranking(shard, term uint64, voters []uint64) []uint64 {
	su.mu.Lock()
	defer su.mu.Unlock()
	su.dropExpiredLocked(shard)
	notices := su.notices[shard]
	ranked := slices.DeleteFunc(slices.Clone(voters), func(id uint64) bool { return notices[id].term != term })
	slices.SortFunc(ranked, func(a, b uint64) int {
		return cmp.Or(cmp.Compare(notices[b].lastIndex, notices[a].lastIndex), cmp.Compare(a, b))
	})
	return ranked
}

// campaign acts as if the lost leader had handed its leadership to this replica. Dragonboat ignores that in a later
// term. The filters repeat the message while entries wait to be applied, and decline it during a shutdown.
func (su *succession) campaign(s *shard, lost leadership) {
	r := su.r
	r.logger.Debug("a quorum has lost the leader: starting an election", "replica", lost.replica)
	timeoutNow := raftpb.Message{Type: raftpb.TimeoutNow, ShardID: s.id, From: lost.replica, To: r.id, Term: lost.term}
	r.deliver(r.transport.filters.Incoming([]raftpb.Message{timeoutNow})...)
}
