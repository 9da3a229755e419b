package locktype

import (
	"time"

	"github.com/quorumlock/quorumlock/fencing"
)

// A BackupInfo describes a backup.
type BackupInfo struct {
	Cluster string        `json:"cluster"`
	At      time.Time     `json:"at"`    // by the wall clock of the process that wrote it
	Level   int           `json:"level"` // the feature level that a replica needs to restore it
	Sum     string        `json:"sum"`   // SHA-256 of the backup in hex, which identifies it
	Groups  []BackupGroup `json:"groups"`
}

// A BackupGroup describes one Raft group in a backup. Of two backups of a cluster, the one
// with the higher term is newer, and of two with the same term the one with the higher
// index.
type BackupGroup struct {
	Index    uint64        `json:"index"` // of the last log entry in the backup
	Term     uint64        `json:"term"`  // of the leader at that entry
	Token    fencing.Token `json:"token"`
	Locks    int           `json:"locks"`
	Sessions int           `json:"sessions"`
	Jobs     int           `json:"jobs"` // jobs with a claimed tick
}
