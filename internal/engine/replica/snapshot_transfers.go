package replica

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// maxSnapshotsAtOnce bounds the concurrent transfers to one follower. Dragonboat starts one for each group at the same
// time. These would crowd out heartbeats on a slow network.
const maxSnapshotsAtOnce = 4

// snapshotTransfers limits outgoing snapshot transfers, and tracks the progress of transfers in both directions for
// status reports.
type snapshotTransfers struct {
	mu        sync.Mutex // leaf lock
	followers map[uint64]*snapshotQueue
	incoming  map[uint64]incomingSnapshot // by shard (Raft group)
}

// A snapshotQueue tracks the transfers to one follower. It exists only while there is at least one.
type snapshotQueue struct {
	permits     chan struct{}              // semaphore for the running transfers
	transfers   int                        // number of running and waiting transfers
	since       time.Time                  // when the queue was created
	done, total uint64                     // acknowledged and total bytes of the started transfers
	groups      map[uint64]*groupTransfers // by shard
}

// groupTransfers serializes the transfers of one group to one follower.
type groupTransfers struct {
	running   chan struct{} // semaphore with one permit; guards confirmed
	confirmed uint64        // index of the last snapshot that the follower acknowledged
}

// An outgoingSnapshot is one transfer to a follower.
type outgoingSnapshot struct {
	tracker  *snapshotTransfers
	follower uint64
	queue    *snapshotQueue
	group    *groupTransfers // nil until awaitTurnAndCheckNeeded has succeeded
}

// An incomingSnapshot is the progress of a transfer to this replica.
type incomingSnapshot struct {
	from        uint64
	at          time.Time // arrival time of the last chunk
	done, total uint64
}

// start waits for a permit to send a snapshot to a follower. On success the caller must call finish.
func (s *snapshotTransfers) start(ctx context.Context, follower uint64) (*outgoingSnapshot, error) {
	s.mu.Lock()
	if s.followers == nil {
		s.followers = make(map[uint64]*snapshotQueue)
	}
	if s.followers[follower] == nil {
		s.followers[follower] = &snapshotQueue{permits: make(chan struct{}, maxSnapshotsAtOnce), since: time.Now(),
			groups: make(map[uint64]*groupTransfers)}
	}
	o := &outgoingSnapshot{tracker: s, follower: follower, queue: s.followers[follower]}
	o.queue.transfers++
	s.mu.Unlock()
	select {
	case o.queue.permits <- struct{}{}:
		return o, nil
	case <-ctx.Done():
		o.unregister()
		return nil, context.Cause(ctx)
	}
}

// hasTransferTo reports whether a transfer to a follower is running or waiting.
func (s *snapshotTransfers) hasTransferTo(follower uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.followers[follower] != nil
}

// awaitTurnAndCheckNeeded waits for the group's running transfer to finish, and reports whether the snapshot is still
// needed. firstChunk identifies the group and the snapshot. Dragonboat may start a transfer while another is running,
// in a new term or on the delayed result of an earlier one. The follower would then discard the chunks that it has.
func (o *outgoingSnapshot) awaitTurnAndCheckNeeded(ctx context.Context, firstChunk *raftpb.Chunk) (needed bool, err error) {
	o.tracker.mu.Lock()
	if o.queue.groups[firstChunk.ShardID] == nil {
		o.queue.groups[firstChunk.ShardID] = &groupTransfers{running: make(chan struct{}, 1)}
	}
	group := o.queue.groups[firstChunk.ShardID]
	o.tracker.mu.Unlock()
	select {
	case group.running <- struct{}{}:
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
	if o.group = group; group.confirmed >= firstChunk.Index {
		// The follower has already acknowledged a snapshot at least this new, so skip this transfer. Skip only once,
		// because the follower may have acknowledged that snapshot and yet discarded it.
		group.confirmed = 0
		return false, nil
	}
	o.addProgress(0 /* doneDelta */, firstChunk.FileSize /* totalDelta */)
	return true, nil
}

// confirm records that the follower has acknowledged the snapshot's last chunk.
func (o *outgoingSnapshot) confirm(index uint64) { o.group.confirmed = index }

func (o *outgoingSnapshot) addProgress(doneDelta, totalDelta uint64) {
	o.tracker.mu.Lock()
	defer o.tracker.mu.Unlock()
	o.queue.done, o.queue.total = o.queue.done+doneDelta, o.queue.total+totalDelta
}

func (o *outgoingSnapshot) finish() {
	if o.group != nil {
		<-o.group.running
	}
	<-o.queue.permits
	o.unregister()
}

func (o *outgoingSnapshot) unregister() {
	o.tracker.mu.Lock()
	defer o.tracker.mu.Unlock()
	if o.queue.transfers--; o.queue.transfers == 0 {
		delete(o.tracker.followers, o.follower)
	}
}

// recordChunk records a chunk that dragonboat has stored.
func (s *snapshotTransfers) recordChunk(c *raftpb.Chunk) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.IsLastChunk() {
		delete(s.incoming, c.ShardID)
		return
	}
	if s.incoming == nil {
		s.incoming = make(map[uint64]incomingSnapshot)
	}
	s.incoming[c.ShardID] = incomingSnapshot{c.From, time.Now(), (c.ChunkId + 1) * c.ChunkSize, c.FileSize}
}

// slowReceivers returns the followers whose transfers have lasted for an election timeout.
func (s *snapshotTransfers) slowReceivers(electionTimeout time.Duration) []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(s.followers)), func(id uint64) bool { return s.followers[id].describe(electionTimeout) == "" })
}

// describeSlowTransfers describes the transfers to a follower if they have lasted for an election timeout, and is ""
// otherwise.
func (s *snapshotTransfers) describeSlowTransfers(follower uint64, electionTimeout time.Duration) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.followers[follower].describe(electionTimeout)
}

func (q *snapshotQueue) describe(electionTimeout time.Duration) string {
	switch {
	case q == nil || q.total == 0 || time.Since(q.since) < electionTimeout:
		return ""
	case len(q.groups) == 1:
		return fmt.Sprintf("receiving a snapshot (%s)", megabytes(q.done, q.total))
	}
	return fmt.Sprintf("receiving the snapshots of several groups (%.1f MB so far)", float64(q.done)/1e6)
}

// incomingExpiry is the number of election timeouts without a chunk after which an incoming transfer is no longer
// shown. The receiver is not notified when a sender gives up.
const incomingExpiry = 10

// describeProgress returns a line for each follower that is being sent snapshots, and for each snapshot that arrives.
func (s *snapshotTransfers) describeProgress(self uint64, electionTimeout time.Duration) (lines []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(s.followers)) {
		if text := s.followers[id].describe(electionTimeout); text != "" {
			lines = append(lines, fmt.Sprintf("replica %d is %s from replica %d", id, text, self))
		}
	}
	for _, shard := range slices.Sorted(maps.Keys(s.incoming)) {
		if in := s.incoming[shard]; time.Since(in.at) < incomingExpiry*electionTimeout {
			lines = append(lines, fmt.Sprintf("replica %d is receiving a snapshot (%s) of group %d from replica %d",
				self, megabytes(in.done, in.total), shard-firstShardID, in.from))
		}
	}
	return lines
}

func megabytes(done, total uint64) string {
	return fmt.Sprintf("%.1f of %.1f MB", float64(done)/1e6, float64(total)/1e6)
}
