package raftlog

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// SaveRaftState implements raftio.ILogDB. It persists the updates of all shards (dragonboat's term for Raft groups)
// atomically. An update that only advances a commit index is not written, unless it may commit a membership change.
func (s *Store) SaveRaftState(updates []raftpb.Update, _ uint64) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if s.failed != nil {
		return s.failed
	}
	s.changes = s.changes[:0]
	for i := range updates {
		u := &updates[i]
		c := change{id: raftio.NodeInfo{ShardID: u.ShardID, ReplicaID: u.ReplicaID}}
		if s.pendingChange(c.id) != nil {
			return fmt.Errorf("raftlog: two updates of shard %d, replica %d at once", u.ShardID, u.ReplicaID)
		}
		if err := s.buildChange(&c, u); err != nil {
			return fmt.Errorf("raftlog: shard %d, replica %d: %w", u.ShardID, u.ReplicaID, err)
		}
		if c.fields != 0 {
			s.changes = append(s.changes, c)
		}
	}
	if len(s.changes) == 0 {
		return nil
	}
	err := s.append(s.changes)
	if err == nil {
		s.noteConfigChanges(updates)
	}
	clear(s.changes) // release the references to the entries
	return err
}

// node returns everything that the Store keeps in memory about the local replica of one shard, or an empty node if id
// is unknown.
func (s *Store) node(id raftio.NodeInfo) *node {
	if n := s.nodes[id]; n != nil {
		return n
	}
	return &node{}
}

// pendingChange returns the change for a replica in the record that is being built, or nil.
func (s *Store) pendingChange(id raftio.NodeInfo) *change {
	if i := slices.IndexFunc(s.changes, func(c change) bool { return c.id == id }); i >= 0 {
		return &s.changes[i]
	}
	return nil
}

// buildChange fills c with the parts of u that must be written, and marks each in the bit set c.fields. If there are
// none, it updates the in-memory state directly.
func (s *Store) buildChange(c *change, u *raftpb.Update) error {
	n := s.node(c.id)
	n.applied.Store(u.LastApplied)
	last, length := n.logRange.last, n.logRange.length()
	if u.Snapshot.Index > n.snapshot.index {
		if err := c.putSnapshot(&u.Snapshot); err != nil {
			return err
		}
		// A snapshot from the leader replaces the whole log.
		c.logRange = indexRange{first: u.Snapshot.Index + 1, last: u.Snapshot.Index} // empty
		c.fields |= fieldLogRange
		last, length = u.Snapshot.Index, 0
	}
	if e := u.EntriesToSave; len(e) > 0 {
		if err := checkEntries(e, last, length); err != nil {
			return err
		}
		if c.fields&fieldSnapshot != 0 && e[len(e)-1].Index < last {
			return fmt.Errorf("the entries end at index %d, before the snapshot at index %d in the same update", e[len(e)-1].Index, last)
		}
		c.entryRuns = []entryRun{{first: e[0].Index, entries: e}}
		c.fields |= fieldEntryRuns
	}
	s.putState(c, n, u.State)
	if c.fields == 0 {
		s.mu.Lock()
		n.state = c.state
		s.mu.Unlock()
	}
	return nil
}

// putState sets the hard state of c, and marks it for writing if necessary. The package comment explains when a commit
// index alone must be written, and why it must not fall behind the snapshot.
func (s *Store) putState(c *change, n *node, state raftpb.State) {
	c.state = state
	if raftpb.IsEmptyState(state) {
		c.state = n.state
	}
	if raftpb.IsEmptyState(c.state) {
		return
	}
	c.state.Commit = max(c.state.Commit, n.snapshot.index, c.snapshot.index)
	termAndVoteSaved := c.state.Term == n.savedState.Term && c.state.Vote == n.savedState.Vote && !raftpb.IsEmptyState(n.savedState)
	if c.fields == 0 && termAndVoteSaved && n.hasSavedConfigCommits(c.state.Commit) {
		return
	}
	if c.state != n.savedState {
		c.fields |= fieldState
	}
}

func (c *change) putSnapshot(ss *raftpb.Snapshot) error {
	raw, err := ss.Marshal()
	if err != nil {
		return err
	}
	c.snapshot = snapshot{index: ss.Index, raw: raw}
	c.fields |= fieldSnapshot
	return nil
}

// checkEntries returns an error if appending e to a log with the given last index and length would leave a gap or
// exceed maxEntries.
func checkEntries(e []raftpb.Entry, last uint64, length int) error {
	for i := range e {
		if e[i].Index != e[0].Index+uint64(i) {
			return fmt.Errorf("entry %d follows entry %d", e[i].Index, e[0].Index+uint64(i)-1)
		}
	}
	switch {
	case e[0].Index == 0:
		return fmt.Errorf("invalid entry index 0")
	case last > 0 && e[0].Index > last+1:
		return fmt.Errorf("entry %d follows entry %d", e[0].Index, last)
	case length+len(e) > maxEntries:
		return fmt.Errorf("the log would exceed %d entries: it was never compacted", maxEntries)
	}
	return nil
}

// SaveSnapshots implements raftio.ILogDB. It ignores a snapshot that is not newer than the stored one.
func (s *Store) SaveSnapshots(updates []raftpb.Update) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.changes = s.changes[:0]
	for i := range updates {
		u := &updates[i]
		id := raftio.NodeInfo{ShardID: u.ShardID, ReplicaID: u.ReplicaID}
		n, c := s.node(id), s.pendingChange(id)
		if u.Snapshot.Index <= n.snapshot.index || c != nil && u.Snapshot.Index <= c.snapshot.index {
			continue
		}
		if c == nil {
			s.changes = append(s.changes, change{id: id})
			c = &s.changes[len(s.changes)-1]
		}
		if err := c.putSnapshot(&u.Snapshot); err != nil {
			return err
		}
		s.putState(c, n, raftpb.State{})
	}
	if len(s.changes) == 0 {
		return s.failed
	}
	return s.append(s.changes)
}

// GetSnapshot implements raftio.ILogDB. A failed store returns the last durable snapshot along with its error.
func (s *Store) GetSnapshot(shard, replica uint64) (ss raftpb.Snapshot, err error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if n := s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica}); n.snapshot.index != 0 {
		err = ss.Unmarshal(n.snapshot.raw)
	}
	return ss, cmp.Or(s.failed, err)
}

// SaveBootstrapInfo implements raftio.ILogDB.
func (s *Store) SaveBootstrapInfo(shard, replica uint64, info raftpb.Bootstrap) error {
	raw, err := info.Marshal()
	if err != nil {
		return err
	}
	return s.save(change{id: raftio.NodeInfo{ShardID: shard, ReplicaID: replica}, fields: fieldBootstrap, bootstrap: raw})
}

func (s *Store) save(c change) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	return s.append([]change{c})
}

// GetBootstrapInfo implements raftio.ILogDB.
func (s *Store) GetBootstrapInfo(shard, replica uint64) (info raftpb.Bootstrap, err error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.failed != nil {
		return info, s.failed
	}
	n := s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica})
	if n.bootstrap == nil {
		return info, raftio.ErrNoBootstrapInfo
	}
	err = info.Unmarshal(n.bootstrap)
	return info, err
}

// ListNodeInfo implements raftio.ILogDB. It lists the replicas that have a bootstrap record.
func (s *Store) ListNodeInfo() ([]raftio.NodeInfo, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	all := make([]raftio.NodeInfo, 0, len(s.nodes))
	for id, n := range s.nodes {
		if n.bootstrap != nil {
			all = append(all, id)
		}
	}
	slices.SortFunc(all, compareNodeInfo)
	return all, s.failed
}

// ReadRaftState implements raftio.ILogDB. The returned range covers the entries from snapshotIndex on.
func (s *Store) ReadRaftState(shard, replica, snapshotIndex uint64) (raftio.RaftState, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	n := s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica})
	switch {
	case s.failed != nil:
		return raftio.RaftState{}, s.failed
	case raftpb.IsEmptyState(n.state):
		return raftio.RaftState{}, raftio.ErrNoSavedLog
	}
	state := raftio.RaftState{State: n.state, FirstIndex: snapshotIndex}
	if n.logRange.length() > 0 && snapshotIndex < n.logRange.last {
		state.FirstIndex = max(snapshotIndex, n.logRange.first)
		state.EntryCount = n.logRange.last - state.FirstIndex + 1
	}
	return state, nil
}

// Last returns a replica's last log index, counting its snapshot, and the current term from its hard state. That term
// may be higher than the term of the last entry. The Raft engine acknowledges an entry only after SaveRaftState
// returns, so the index covers every acknowledged entry.
func (s *Store) Last(shard, replica uint64) (index, term uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	n := s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica})
	return max(n.logRange.last, n.snapshot.index), n.state.Term
}

// Committed returns a replica's commit index. After a restart it may be lower than before.
func (s *Store) Committed(shard, replica uint64) uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica}).state.Commit
}

// RemoveEntriesTo implements raftio.ILogDB. It removes the entries up to and including last.
func (s *Store) RemoveEntriesTo(shard, replica, last uint64) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	id := raftio.NodeInfo{ShardID: shard, ReplicaID: replica}
	kept := s.node(id).logRange
	if kept.length() == 0 || last < kept.first {
		return s.failed
	}
	kept.first = min(last, kept.last) + 1
	return s.append([]change{{id: id, fields: fieldLogRange, logRange: kept}})
}

// CompactEntriesTo implements raftio.ILogDB. Space is freed in whole segments (log files) when a new segment starts.
// This call starts a new segment early if enough old ones can then be deleted. It works synchronously, so the returned
// channel is already closed.
func (s *Store) CompactEntriesTo(uint64, uint64, uint64) (<-chan struct{}, error) {
	done := make(chan struct{})
	close(done)
	return done, s.reclaim()
}

// RemoveNodeData implements raftio.ILogDB.
func (s *Store) RemoveNodeData(shard, replica uint64) error {
	return s.save(change{id: raftio.NodeInfo{ShardID: shard, ReplicaID: replica}, fields: fieldDiscard})
}

// ImportSnapshot implements raftio.ILogDB. It replaces all state of the replica with the snapshot, and marks the
// replica as one that joined rather than bootstrapped its group.
func (s *Store) ImportSnapshot(ss raftpb.Snapshot, replica uint64) error {
	if ss.Type == raftpb.UnknownStateMachine {
		return fmt.Errorf("raftlog: the snapshot's state machine type is unknown")
	}
	bootstrap := raftpb.Bootstrap{Join: true, Type: ss.Type}
	raw, err := bootstrap.Marshal()
	if err != nil {
		return err
	}
	c := change{
		id:        raftio.NodeInfo{ShardID: ss.ShardID, ReplicaID: replica},
		bootstrap: raw,
		state:     raftpb.State{Term: ss.Term, Commit: ss.Index},
		logRange:  indexRange{first: ss.Index + 1, last: ss.Index}, // empty
	}
	if err := c.putSnapshot(&ss); err != nil {
		return err
	}
	c.fields |= fieldDiscard | fieldBootstrap | fieldState | fieldLogRange
	return s.save(c)
}

// MaxReadBytes bounds the size of the entries that one IterateEntries call reads, give or take one entry. The Raft
// engine asks for up to 64 MB, and reads in its only event loop, where a long read delays commits and heartbeats.
const MaxReadBytes = 256 << 10

// These limits apply to reads of unapplied entries, as in the replay after a restart. The engine then holds the results
// of up to 128 reads per group: 64 queued and 64 being applied. To bound that memory, one read gets only its group's
// share of replayReadTotalBytes. It gets at least minReplayReadBytes, because the engine allocates a slice for all
// unapplied entries on each read, so many small reads would slow down a restart.
const (
	replayReadTotalBytes = 128 << 10
	minReplayReadBytes   = 32 << 10
)

// IterateEntries implements raftio.ILogDB. It appends the entries in [low, high) to ents, and stops at the end of the
// log or once their size exceeds maxSize. It may stop earlier because of MaxReadBytes. It then still returns a size
// above maxSize, because the engine accepts a short result only if the size limit was exceeded. The engine leaves out
// the entry that seems to cross the limit, and reads it again later. A maxSize of math.MaxUint64, which the engine
// never passes, disables the MaxReadBytes limit.
func (s *Store) IterateEntries(ents []raftpb.Entry, size, shard, replica, low, high, maxSize uint64) ([]raftpb.Entry, uint64, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.failed != nil {
		return nil, 0, s.failed
	}
	// Flow control may have asked that this read return nothing, to delay a follower's next batch. The reported size
	// makes the engine assume that no entry fits. A lookup of a term, for which the engine passes maxSize 0, is never
	// skipped.
	if maxSize > 0 && s.readThrottle.ConsumeSkip(shard, low) {
		return ents, maxSize + 1, nil
	}
	nd := s.node(raftio.NodeInfo{ShardID: shard, ReplicaID: replica})
	sizeLimit, diskBudget := maxSize, int64(math.MaxInt64)
	if maxSize < math.MaxUint64 {
		sizeLimit, diskBudget = min(maxSize, size+MaxReadBytes), s.readBudget(nd, low)
	}
	locs := nd.locationsIn(low, high)
	for len(locs) > 0 {
		n, length := coalesceReads(locs, min(MaxReadBytes, sizeLimit, uint64(diskBudget)))
		b := make([]byte, length)
		if err := s.read(b, locs[0].segment, locs[0].offset); err != nil {
			return nil, 0, err
		}
		for _, loc := range locs[:n] {
			var e raftpb.Entry
			if err := loc.decode(b[loc.offset-locs[0].offset:][:loc.length], low, &e); err != nil {
				return nil, 0, s.wrapEntryError(loc, err)
			}
			ents = append(ents, e)
			low++
			diskBudget -= loc.size()
			if size += uint64(e.SizeUpperLimit()); size > sizeLimit || diskBudget < 0 {
				// Copy ents, or the engine's queue would retain its unused capacity. The engine preallocates Entry
				// structs for the whole index range, up to 4 MB of them.
				return slices.Clone(ents), max(size, maxSize+1), nil
			}
		}
		locs = locs[n:]
	}
	return ents, size, nil
}

// readBudget returns the number of stored bytes that one call may read from n, starting at index low. A read of
// unapplied entries is part of a replay.
func (s *Store) readBudget(n *node, low uint64) int64 {
	if low <= n.applied.Load() {
		return MaxReadBytes
	}
	return int64(max(replayReadTotalBytes/max(len(s.nodes), 1), minReplayReadBytes))
}

// coalesceReads returns how many leading entries, at least one, are close enough to fetch with a single read, and the
// length of that read.
func coalesceReads(locs []location, limit uint64) (n int, length uint32) {
	first := locs[0]
	length = first.length
	for n = 1; n < len(locs); n++ {
		loc := locs[n]
		end := uint64(first.offset) + uint64(length)
		if loc.segment != first.segment || uint64(loc.offset) < end || uint64(loc.offset) > end+4096 ||
			uint64(loc.offset)+uint64(loc.length) > uint64(first.offset)+limit {
			break
		}
		length = loc.offset + loc.length - first.offset
	}
	return n, length
}

func (s *Store) read(b []byte, segmentNumber, offset uint32) error {
	seg := s.segment(segmentNumber)
	if err := readAt(seg.file, b, int64(offset)); err != nil {
		return fmt.Errorf("raftlog: read %s: %w", s.path(segmentFileName(segmentNumber)), err)
	}
	return nil
}

// check verifies raw against the entry's checksum.
func (l location) check(raw []byte) error {
	if crc32.Checksum(raw, castagnoli) != l.sum {
		return errDamaged
	}
	return nil
}

func (l location) decode(raw []byte, index uint64, e *raftpb.Entry) error {
	if err := l.check(raw); err != nil {
		return err
	}
	if err := e.Unmarshal(raw); err != nil {
		return err
	}
	if e.Index != index {
		return fmt.Errorf("%w: it is entry %d and not %d", errDamaged, e.Index, index)
	}
	return nil
}

func (s *Store) wrapEntryError(loc location, err error) error {
	return fmt.Errorf("raftlog: %s: entry at byte offset %d: %w", s.path(segmentFileName(loc.segment)), loc.offset, err)
}
