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

// validateMessage returns the rule that an incoming Raft message violates, or "" if it is valid. A rule is a logged
// sentence that states what valid messages satisfy. Dragonboat trusts its peers and panics, often bypassing
// OnFatal, on messages that it would never send itself. Only rules that depend on the message alone are checked here;
// docs/design/engine.md lists the remaining risks. The function allocates only for configuration changes.
func validateMessage(m *raftpb.Message) (rule string) {
	if m.Snapshot.Index != 0 || m.Snapshot.Term != 0 {
		return "a snapshot travels in parts"
	}
	if len(m.Entries) > 0 && m.Type != raftpb.Replicate && m.Type != raftpb.Propose {
		return "only Replicate and Propose have entries"
	}
	switch m.Type {
	case raftpb.Propose, raftpb.ReadIndex, raftpb.LeaderTransfer, raftpb.SnapshotReceived:
		if m.Term != 0 {
			return "a request has no term"
		}
	case raftpb.RequestPreVoteResp: // carries the requested term or the voter's, which may be 0
	case raftpb.Replicate, raftpb.ReplicateResp, raftpb.RequestVote, raftpb.RequestVoteResp, raftpb.Heartbeat,
		raftpb.HeartbeatResp, raftpb.ReadIndexResp, raftpb.TimeoutNow, raftpb.RateLimit, raftpb.RequestPreVote, raftpb.NoOP:
		if m.Term == 0 {
			return "a term is at least 1"
		}
	default:
		return "no replica sends this type"
	}
	if m.Term == math.MaxUint64 {
		return "there is no term after this one"
	}
	switch m.Type {
	case raftpb.Propose:
		return validateEntries(m.Entries)
	case raftpb.ReadIndex:
		if m.Hint == 0 {
			return "a read has a number"
		}
	case raftpb.LeaderTransfer:
		if m.Hint == 0 {
			return "a transfer names the new leader"
		}
	case raftpb.RequestVote, raftpb.RequestPreVote:
		if m.LogTerm >= m.Term {
			return "a candidate's term is above that of its log"
		}
	case raftpb.Replicate:
		return validateReplicate(m)
	}
	return ""
}

func validateReplicate(m *raftpb.Message) string {
	switch {
	case (m.LogIndex == 0) != (m.LogTerm == 0):
		return "an entry has an index and a term"
	case m.LogIndex > math.MaxUint64-uint64(len(m.Entries)):
		return "there is no index after this one"
	}
	term := m.LogTerm
	for i := range m.Entries {
		e := &m.Entries[i]
		if e.Index != m.LogIndex+1+uint64(i) {
			return "entries follow one another"
		}
		if e.Term < term || e.Term == 0 {
			return "terms only grow along the log"
		}
		term = e.Term
	}
	if term > m.Term {
		return "no entry is of a later term than its sender"
	}
	return validateEntries(m.Entries)
}

const ruleClientAndKey = "a proposal has a client and a key"

// validateEntries checks the fields that dragonboat decodes when it applies the entries. An invalid entry that reached
// the log would crash every replica, again at each restart.
func validateEntries(entries []raftpb.Entry) string {
	for i := range entries {
		e := &entries[i]
		if e.SeriesID != 0 {
			return "no entry belongs to a session of the engine"
		}
		switch e.Type {
		case raftpb.ApplicationEntry:
			if len(e.Cmd) != 0 {
				return "a proposal is encoded"
			}
			if e.ClientID != 0 && e.Key == 0 {
				return ruleClientAndKey
			}
		case raftpb.EncodedEntry:
			if len(e.Cmd) < 2 || e.Cmd[0] != 0 {
				return "a proposal is of version 0, and not compressed"
			}
			if e.ClientID == 0 || e.Key == 0 {
				return ruleClientAndKey
			}
		case raftpb.ConfigChangeEntry:
			var change raftpb.ConfigChange
			if safeDecode(func() error { return change.Unmarshal(e.Cmd) }) != nil {
				return "a change of the members can be decoded"
			}
			switch change.Type {
			case raftpb.AddNode, raftpb.RemoveNode, raftpb.AddNonVoting:
			default:
				return "members are added or removed"
			}
			if change.ReplicaID == 0 {
				return "a replica's id is at least 1"
			}
		default:
			return "no entry is of this type"
		}
	}
	return ""
}

// validateChunk is like validateMessage for a snapshot chunk.
func validateChunk(c *raftpb.Chunk) string {
	switch {
	case c.Witness, c.HasFileInfo, c.OnDiskIndex != 0:
		return "a snapshot is one file"
	case c.Index == 0, c.Term == 0:
		return "a snapshot has an index and a term"
	case c.ChunkId >= c.ChunkCount, c.FileChunkId != c.ChunkId, c.FileChunkCount != c.ChunkCount:
		return "parts are numbered from 0"
	case c.ChunkId == 0 && len(c.Data) < minFirstChunkSize:
		return "the first part has the header"
	// The sender's operating system may use a different path separator.
	case path.Base(strings.ReplaceAll(c.Filepath, `\`, "/")) != fmt.Sprintf("snapshot-%016X.gbsnap", c.Index):
		return "a snapshot is named after its index"
	case len(c.Membership.Witnesses) > 0:
		return "there are no witnesses"
	case len(c.Membership.Addresses) == 0:
		return "a snapshot has members"
	}
	for id := range c.Membership.NonVotings {
		if _, votes := c.Membership.Addresses[id]; votes {
			return "a member votes or does not"
		}
	}
	return ""
}

// detectLostEntries returns a rejection of this replica if a heartbeat in batch proves that its log lacks entries that
// it has acknowledged. That happens if the directory is rolled back to a copy taken during the same start, which the
// list of starts that peers compare in handshakes cannot reveal.
//
// A heartbeat carries the lower of the commit index and the last index that this replica acknowledged to the leader in
// its term. That entry is committed and was on disk here before it was acknowledged, and neither truncation nor a
// snapshot moves the end of the log below it. A leader that knows too little about the follower (a new leader, or one
// whose flowControl delays acknowledgments) sends a lower index.
func (t *raftTransport) detectLostEntries(batch raftpb.MessageBatch) *peer.Rejection {
	for i := range batch.Requests {
		m := &batch.Requests[i]
		if m.Type != raftpb.Heartbeat || m.Commit == 0 || t.logStore == nil {
			continue
		}
		last, term := t.logStore.Last(m.ShardID, t.self)
		if m.Commit <= last || m.Term < term { // dragonboat ignores a former leader
			continue
		}
		return &peer.Rejection{Code: peer.CodeWiped, By: m.From, Text: fmt.Sprintf(
			"replica %d comes with an old copy of its storage: it acknowledged entry %d of group %d to replica %d, which leads term %d, "+
				"and its log ends at entry %d", t.self, m.Commit, m.ShardID-1, m.From, m.Term, last)}
	}
	return nil
}
