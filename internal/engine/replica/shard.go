package replica

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/raftio"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A shard implements raft.Engine for one Raft group.
type shard struct {
	r       *Replica
	id      uint64
	fsm     *fsm
	session *client.Session

	batcher proposalBatcher
	reads   *readQueue

	leader        atomic.Pointer[leadership]
	leaderChanged proc.Broadcast

	lastLeader     atomic.Pointer[leadership] // the last value of leader that named a replica; nil if none did
	transferTarget atomic.Uint64              // target of the leadership transfer in progress, or 0
	lastTransfer   atomic.Pointer[leaderTransfer]
}

type leadership struct{ replica, term uint64 }

var _ raft.Engine = (*shard)(nil)

// firstShardID is the shard ID of group 0. Groups are numbered from 0, and shards from 1.
const firstShardID = 1

// shardIDOf returns dragonboat's shard ID for a group.
func shardIDOf(group int) uint64 { return uint64(group) + firstShardID }

// SnapshotIndex implements raft.Engine. It reads the log store, which records a snapshot before the state machine
// restores it.
func (s *shard) SnapshotIndex() uint64 {
	newest, _ := s.r.transport.logStore.GetSnapshot(s.id, s.r.id) // a failed store still returns it
	return newest.Index
}

// shard returns the shard with the given ID, or nil if the ID is out of range.
func (r *Replica) shard(id uint64) *shard {
	if id < 1 || id > uint64(len(r.shards)) {
		return nil
	}
	return r.shards[id-1]
}

func (s *shard) Propose(ctx context.Context, entry []byte) error {
	r := s.r
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("%w: %w", raft.ErrDropped, err)
	}
	if len(entry) == 0 || len(entry) > maxEntrySize {
		return fmt.Errorf("%w: an entry has from 1 to %d bytes, not %d", raft.ErrDropped, maxEntrySize, len(entry))
	}
	if !r.beginCall() {
		return raft.ErrClosed
	}
	defer r.endCall()
	leader := s.presumedLeader()
	if leader == 0 {
		return fmt.Errorf("%w: no leader is known", raft.ErrDropped)
	}
	// Every proposal gets an ID, forwarded or not, by which it is recognized when it is applied here.
	cmd, id, applied := r.forwarder.register(entry)
	defer r.forwarder.forget(id)
	if leader != r.id {
		return s.forward(ctx, leader, cmd[encodingHeaderLen:], applied)
	}
	s.batcher.add(r.id, s.newEntry(cmd))
	return r.awaitApplied(ctx, applied, nil /* sendFailed */, func() error { return raft.ErrOutcomeUnknown } /* timeoutErr */)
}

// onApplied ends the batcher's round before it wakes the proposers, whose next proposals belong to the next round.
func (s *shard) onApplied(proposalIDs []uint64, demand raft.Demand) {
	s.batcher.onApplied(proposalIDs, demand)
	s.r.forwarder.notifyApplied(proposalIDs)
}

// barrierTimeout returns the timeout of a ReadIndex request. It allows for a follower's round trip to the leader and
// the leader's round trip to a quorum. The timeout grows with the measured round-trip time, up to eight election
// timeouts. There is no backoff after a read times out, because most such reads were lost, and their retries should not
// wait longer.
//
// To allow for CPU starvation, one scheduling delay is added for each goroutine wakeup of a read, using the larger of
// the delays here and at the leader.
func (s *shard) barrierTimeout() time.Duration {
	r := s.r
	slack := r.schedulingSlack(raft.GoroutineWakeupsPerRead)
	if leader := s.presumedLeader(); leader != r.id {
		slack = max(slack, raft.GoroutineWakeupsPerRead*min(r.delays.scheduling(leader), r.electionTimeout))
	}
	return min(r.electionTimeout+2*r.peers.LongestRoundTrip(), 8*r.electionTimeout) + slack
}

func (s *shard) Barrier(ctx context.Context) error { return s.reads.do(ctx) }

// readOverdue returns the time after which a ReadIndex request is presumed lost.
func (s *shard) readOverdue() time.Duration { return s.r.electionTimeout/8 + 2*s.RoundTrip() }

// readIndex makes one ReadIndex request, and waits until its index is applied.
func (s *shard) readIndex(ctx context.Context) error {
	r := s.r
	if err := ctx.Err(); err != nil {
		return err
	}
	if !r.beginCall() {
		return raft.ErrClosed
	}
	defer r.endCall()
	ctx, cancel := context.WithTimeout(ctx, s.barrierTimeout())
	defer cancel()
	state, err := r.host.ReadIndex(s.id, r.requestTimeout(ctx))
	if err != nil {
		return fmt.Errorf("%w: %w", raft.ErrDropped, err)
	}
	return r.awaitResult(ctx, state)
}

// requestTimeout returns the timeout to pass to dragonboat, which counts it in ticks. It outlasts ctx's deadline, which
// awaitResult enforces. Without a deadline it is short, because a request sent to a former leader never gets a
// response.
func (r *Replica) requestTimeout(ctx context.Context) time.Duration {
	wait := 2 * r.electionTimeout
	if deadline, ok := ctx.Deadline(); ok {
		wait = max(time.Until(deadline), r.electionTimeout) + 2*r.tick
	}
	return min(wait, time.Hour)
}

// awaitResult waits for a dragonboat request to finish, and maps its result to the errors of package raft.
func (r *Replica) awaitResult(ctx context.Context, state *dragonboat.RequestState) error {
	select {
	case result := <-state.AppliedC():
		state.Release()
		switch {
		case result.Completed():
			return nil
		case result.Dropped(), result.Rejected():
			return raft.ErrDropped
		case result.Terminated():
			return r.closedOr(raft.ErrOutcomeUnknown)
		}
		return raft.ErrOutcomeUnknown
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", raft.ErrOutcomeUnknown, ctx.Err())
	case <-r.closing:
		return raft.ErrClosed
	}
}

func (r *Replica) closedOr(err error) error {
	if proc.IsClosed(r.closing) {
		return raft.ErrClosed
	}
	return err
}

// leaderListener receives leader changes on dragonboat's event goroutine.
type leaderListener struct{ r *Replica }

func (l leaderListener) LeaderUpdated(info raftio.LeaderInfo) {
	r := l.r
	s := r.shard(info.ShardID)
	if s == nil {
		return
	}
	now := &leadership{replica: info.LeaderID, term: info.Term}
	if s.leader.Store(now); now.replica != 0 {
		s.lastLeader.Store(now)
	}
	s.leaderChanged.Notify()
	r.mu.Lock()
	notify := r.events.OnLeaderChange
	r.mu.Unlock()
	r.registry.signalChange() // a snapshot may have changed the membership
	if notify != nil {
		notify(int(s.id-firstShardID), info.LeaderID, info.Term)
	}
}

func (s *shard) Leader() (replica, term uint64) {
	now := s.leader.Load()
	return now.replica, now.term
}

// Transfer implements raft.Engine. It repeats the request periodically, because a request is lost if the leader changes
// or the target lags.
func (s *shard) Transfer(ctx context.Context, to uint64) error {
	r := s.r
	if !r.beginCall() {
		return raft.ErrClosed
	}
	defer r.endCall()
	// The target declines while it has committed entries to apply, and dragonboat then refuses another request until
	// this one times out. Callers have often just committed an entry, so give the target time to apply it.
	r.sleepPollInterval(ctx)
	s.transferTarget.Store(to)
	defer s.transferTarget.CompareAndSwap(to, 0)
	s.overridePendingTransfer(ctx, to) // dragonboat may still be waiting for an earlier target
	ticker := time.NewTicker(r.electionTimeout)
	defer ticker.Stop()
	for due := true; ; {
		changed := s.leaderChanged.Wait()
		if now, _ := s.Leader(); now == to {
			return nil
		}
		if due {
			_ = r.host.RequestLeaderTransfer(s.id, to) // fails while another request is pending, which may be our own
		}
		select {
		case <-changed:
			due = false
		case <-ticker.C:
			due = true
		case <-ctx.Done():
			return ctx.Err()
		case <-r.closing:
			return raft.ErrClosed
		}
	}
}

// Members implements raft.Engine. It returns the voters according to the locally applied configuration.
func (s *shard) Members() map[uint64]string {
	voters := s.r.registry.storedMembers // until a configuration is applied
	for _, shard := range s.r.shardInfos() {
		if shard.ShardID == s.id && len(shard.Replicas) > 0 {
			voters = shard.Replicas
		}
	}
	all := make(map[uint64]string)
	for id := range voters {
		all[id] = s.r.registry.displayAddress(id)
	}
	return all
}

// InContact implements raft.Engine. On a follower it reports whether messages recently passed to and from the leader.
// On the leader it reports whether a quorum has recently responded.
func (s *shard) InContact() bool {
	r := s.r
	if r.guard.hasFailed() {
		return false
	}
	leader := s.presumedLeader()
	// If dragonboat knows no leader, require a recent heartbeat from the presumed leader. r.inContactWith is not
	// enough, because it counts messages of any kind. A leader that has stepped down keeps its term and still sends
	// vote requests.
	if known, _ := s.Leader(); known == 0 && !r.transport.filters.HasRecentHeartbeat(s.id, leader) {
		return false
	}
	if leader != r.id {
		// Only the first group's leader reports which followers it hears from. For the other groups, failing dials
		// reveal that messages do not reach the leader.
		failingFor, dialErr := r.peers.Undialable(leader)
		return leader != 0 && r.inContactWith(leader) && !r.leaderReportsNoContact(leader) && (dialErr == nil || failingFor <= r.electionTimeout)
	}
	voters, inContact := s.Members(), 0
	for id := range voters {
		if r.inContactWith(id) {
			inContact++
		}
	}
	return 2*inContact > len(voters)
}

// RoundTrip returns the round-trip time to the leader or, on the leader, to a quorum. Slow and dead followers do not
// count, since no commit waits for them.
func (s *shard) RoundTrip() time.Duration {
	r := s.r
	if leader := s.presumedLeader(); leader != r.id {
		return r.peers.RoundTrip(leader)
	}
	if longest := r.peers.LongestRoundTrip(); longest < r.electionTimeout/100 {
		return longest // fast path: listing the voters would double the cost of every read
	}
	voters := s.Members()
	known := []time.Duration{0} // the leader's round trip to itself
	for id := range voters {
		if took := r.peers.RoundTrip(id); took > 0 {
			known = append(known, took)
		}
	}
	slices.Sort(known)
	return known[min(len(voters)/2, len(known)-1)]
}

// shardInfos returns dragonboat's view of each shard, or nil once the replica has stopped.
func (r *Replica) shardInfos() (all []dragonboat.ShardInfo) {
	if !r.beginCall() {
		return nil
	}
	defer r.endCall()
	_ = catchPanic("members", func() error {
		all = r.host.GetNodeHostInfo(dragonboat.NodeHostInfoOption{SkipLogInfo: true}).ShardInfoList
		return nil
	})
	return all
}
