package main

import (
	"slices"
	"strconv"
	"time"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/dashboard/api"
)

// normalizeCluster translates between the two forms of cluster.json, so that c has both. The deprecated form describes
// one Raft group, in Leader, Term, Applied, Locks, Token, Member.Leader and Member.NoVote. The current form has Groups,
// Member.Leads and Member.NonVoting. Two earlier releases send only one form: release a7f6501 the deprecated form, and
// the later release cee3eef the current form.
func normalizeCluster(c *api.Cluster) {
	if len(c.Groups) == 0 {
		c.Groups = []api.Group{{
			Leader: c.Leader, Term: c.Term, Applied: c.Applied, Locks: c.Locks, Token: c.Token,
			Majority: c.Health == "ok" || c.Health == "starting", // no loss of quorum was reported
		}}
	} else if c.Token == "" {
		var largest uint64
		for _, g := range c.Groups {
			c.Locks += g.Locks
			if token, err := strconv.ParseUint(g.Token, 10, 64); err == nil {
				largest = max(largest, token)
			}
		}
		first := c.Groups[0]
		c.Leader, c.Term, c.Applied, c.Token = first.Leader, first.Term, first.Applied, strconv.FormatUint(largest, 10)
	}
	const firstGroup = 0 // Leads lists the indexes of the groups that a member leads; Leader refers to the first
	for i := range c.Members {
		m := &c.Members[i]
		if m.Leader && len(m.Leads) == 0 {
			m.Leads = []int{firstGroup}
		}
		m.NonVoting = m.NonVoting || m.NoVote
		m.Leader, m.NoVote = slices.Contains(m.Leads, firstGroup), m.NonVoting
	}
}

// directoryJSON returns the JSON form of info, plus the UpperCamelCase keys that release a7f6501 printed. The old keys
// come first, so that a case-insensitive decoder ends up with the values of the current keys.
func directoryJSON(info quorumlock.DirectoryInfo) any {
	type group struct {
		First, Last, Committed, Term, Vote, Snapshot uint64
		SnapshotFile                                 string
	}
	var groups []group
	for _, g := range info.Groups {
		groups = append(groups, group{g.First, g.Last, g.Committed, g.Term, g.Vote, g.Snapshot, g.SnapshotFile})
	}
	return struct {
		Path, Cluster, Hostname string
		Replica, Epoch          uint64
		Joined                  bool
		Peers                   map[uint64]string
		Groups                  []group
		quorumlock.DirectoryInfo
	}{info.Path, info.Cluster, info.Hostname, info.Replica, info.Epoch, info.Joined, info.Peers, groups, info}
}

// backupJSON is like directoryJSON, for a backup.
func backupJSON(info quorumlock.BackupInfo) any {
	type group struct {
		Index, Term           uint64
		Token                 string
		Locks, Sessions, Jobs int
	}
	var groups []group
	for _, g := range info.Groups {
		groups = append(groups, group{g.Index, g.Term, g.Token.String(), g.Locks, g.Sessions, g.Jobs})
	}
	return struct {
		Cluster, Sum string
		At           time.Time
		Level        int // feature level (format version)
		Groups       []group
		quorumlock.BackupInfo
	}{info.Cluster, info.Sum, info.At, info.Level, groups, info}
}
