package replica

import (
	"fmt"
	"math"
	"path"
	"strings"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// minFirstChunkSize is the size of dragonboat's snapshot header, which the first chunk must contain.
const minFirstChunkSize = 1024

// validateMessage returns the rule that an incoming Raft message violates, or "" if it is valid. A rule is a
// requirement in words, which the caller writes to its logger. Dragonboat trusts its peers and panics on messages that
// it would never send itself, often without calling the user's OnFatal callback first. Only rules that depend on the
// message alone are checked here; docs/design/engine.md lists the remaining risks. The function allocates only for
// configuration changes.
func validateMessage(m *raftpb.Message) (rule string) {
	if m.Snapshot.Index != 0 || m.Snapshot.Term != 0 {
		return "a snapshot must be sent in chunks, not in a message"
	}
	if len(m.Entries) > 0 && m.Type != raftpb.Replicate && m.Type != raftpb.Propose {
		return "only Replicate and Propose may have entries"
	}
	switch m.Type {
	case raftpb.Propose, raftpb.ReadIndex, raftpb.LeaderTransfer, raftpb.SnapshotReceived:
		if m.Term != 0 {
			return "a message of this type must have term 0"
		}
	case raftpb.RequestPreVoteResp: // carries the requested term or the voter's, which may be 0
	case raftpb.Replicate, raftpb.ReplicateResp, raftpb.RequestVote, raftpb.RequestVoteResp, raftpb.Heartbeat,
		raftpb.HeartbeatResp, raftpb.ReadIndexResp, raftpb.TimeoutNow, raftpb.RateLimit, raftpb.RequestPreVote, raftpb.NoOP:
		if m.Term == 0 {
			return "the term must be at least 1"
		}
	default:
		return "the message type must be one that replicas send"
	}
	if m.Term == math.MaxUint64 {
		return "the term must leave room for a next term"
	}
	switch m.Type {
	case raftpb.Propose:
		return validateEntries(m.Entries)
	case raftpb.ReadIndex:
		if m.Hint == 0 {
			return "ReadIndex must have a nonzero request ID in Hint"
		}
	case raftpb.LeaderTransfer:
		if m.Hint == 0 {
			return "LeaderTransfer must name its target in Hint"
		}
	case raftpb.RequestVote, raftpb.RequestPreVote:
		if m.LogTerm >= m.Term {
			return "a candidate's term must be above that of its last entry"
		}
	case raftpb.Replicate:
		return validateReplicate(m)
	}
	return ""
}

func validateReplicate(m *raftpb.Message) string {
	switch {
	case (m.LogIndex == 0) != (m.LogTerm == 0):
		return "the previous index and term must be both zero or both nonzero"
	case m.LogIndex > math.MaxUint64-uint64(len(m.Entries)):
		return "entry indexes must not overflow"
	}
	term := m.LogTerm
	for i := range m.Entries {
		e := &m.Entries[i]
		if e.Index != m.LogIndex+1+uint64(i) {
			return "entry indexes must be consecutive"
		}
		if e.Term < term || e.Term == 0 {
			return "entry terms must be nonzero and must not decrease"
		}
		term = e.Term
	}
	if term > m.Term {
		return "an entry's term must not exceed the sender's"
	}
	return validateEntries(m.Entries)
}

const ruleClientAndKey = "a proposal must have dragonboat's ClientID and Key set"

// validateEntries checks the fields that dragonboat decodes when it applies the entries. An invalid entry that reached
// the log would crash every replica, again at each restart.
func validateEntries(entries []raftpb.Entry) string {
	for i := range entries {
		e := &entries[i]
		if e.SeriesID != 0 {
			return "an entry must not use dragonboat's client sessions"
		}
		switch e.Type {
		case raftpb.ApplicationEntry:
			if len(e.Cmd) != 0 {
				return "a command must be in an EncodedEntry"
			}
			if e.ClientID != 0 && e.Key == 0 {
				return ruleClientAndKey
			}
		case raftpb.EncodedEntry:
			if len(e.Cmd) < 2 || e.Cmd[0] != 0 {
				return "a command must be nonempty, uncompressed and of encoding version 0"
			}
			if e.ClientID == 0 || e.Key == 0 {
				return ruleClientAndKey
			}
		case raftpb.ConfigChangeEntry:
			var change raftpb.ConfigChange
			if catchPanic("decode", func() error { return change.Unmarshal(e.Cmd) }) != nil {
				return "a configuration change must be decodable"
			}
			switch change.Type {
			case raftpb.AddNode, raftpb.RemoveNode, raftpb.AddNonVoting:
			default:
				return "a configuration change must add a voter, add a non-voter or remove a member"
			}
			if change.ReplicaID == 0 {
				return "a replica id must be at least 1"
			}
		default:
			return "the entry type must be one that replicas write"
		}
	}
	return ""
}

// validateChunk is like validateMessage for a snapshot chunk.
func validateChunk(c *raftpb.Chunk) string {
	switch {
	case c.Witness, c.HasFileInfo, c.OnDiskIndex != 0:
		return "a snapshot must be a single file of a regular state machine"
	case c.Index == 0, c.Term == 0:
		return "a snapshot must have an index and a term"
	case c.ChunkId >= c.ChunkCount, c.FileChunkId != c.ChunkId, c.FileChunkCount != c.ChunkCount:
		return "the chunk number must be below the chunk count, and both must match those of the file"
	case c.ChunkId == 0 && len(c.Data) < minFirstChunkSize:
		return "the first chunk must contain the snapshot header"
	// The sender's operating system may use a different path separator.
	case path.Base(strings.ReplaceAll(c.Filepath, `\`, "/")) != fmt.Sprintf("snapshot-%016X.gbsnap", c.Index):
		return "a snapshot file must be named after its index"
	case len(c.Membership.Witnesses) > 0:
		return "a snapshot must list no witnesses"
	case len(c.Membership.Addresses) == 0:
		return "a snapshot must list a voter"
	}
	for id := range c.Membership.NonVotings {
		if _, votes := c.Membership.Addresses[id]; votes {
			return "a member must not be both a voter and a non-voter"
		}
	}
	return ""
}

// detectLogRollback returns a rejection of this replica if a heartbeat in batch proves that its log lacks entries that
// it has acknowledged. That happens if the directory is restored from a copy that was taken during the process's
// previous run. A handshake detects only copies from earlier runs: the directory records each run, and peers notice if
// one that they have seen is missing.
//
// A heartbeat carries the lower of the commit index and the last index that this replica acknowledged to the leader in
// its term. That entry is committed and was on disk here before it was acknowledged, and neither truncation nor a
// snapshot moves the end of the log below it. A leader that knows too little about the follower (a new leader, or one
// whose transport delays the follower's acknowledgments for flow control) sends a lower index.
func (t *raftTransport) detectLogRollback(batch raftpb.MessageBatch) *peer.Rejection {
	for i := range batch.Requests {
		m := &batch.Requests[i]
		if m.Type != raftpb.Heartbeat || m.Commit == 0 || t.logStore == nil {
			continue
		}
		last, term := t.logStore.Last(m.ShardID, t.self)
		if m.Commit <= last || m.Term < term { // dragonboat ignores a former leader
			continue
		}
		return &peer.Rejection{Code: peer.CodeWrongOrStaleDisk, By: m.From, Text: fmt.Sprintf(
			"replica %d runs on an old copy of its directory: it acknowledged entry %d of group %d to replica %d, the leader of term %d, "+
				"but its log ends at entry %d", t.self, m.Commit, m.ShardID-firstShardID, m.From, m.Term, last)}
	}
	return nil
}
