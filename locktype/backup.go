package locktype

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// A BackupInfo describes a backup.
type BackupInfo struct {
	Cluster string        `json:"cluster"` // name of the cluster
	At      time.Time     `json:"at"`      // wall clock time of the process that wrote the backup
	Level   int           `json:"level"`   // the feature level (format version) that a replica must support to restore it
	Sum     string        `json:"sum"`     // SHA-256 of the backup in hex, which identifies it
	Groups  []BackupGroup `json:"groups"`  // the Raft groups, in order
}

// A BackupGroup describes one Raft group in a backup. To find the newer of two backups of a cluster, compare Term first
// and then Index.
type BackupGroup struct {
	Index    uint64        `json:"index"`    // index of the last log entry in the backup
	Term     uint64        `json:"term"`     // the leader's term at that entry
	Token    fencing.Token `json:"token"`    // last fencing token that the group granted
	Locks    int           `json:"locks"`    // locks in use
	Sessions int           `json:"sessions"` // open sessions
	Jobs     int           `json:"jobs"`     // scheduled jobs for which a run has been claimed
}
