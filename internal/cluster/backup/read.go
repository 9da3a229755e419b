package backup

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/wire"
	"github.com/quorumlock/quorumlock/locktype"
	"github.com/quorumlock/quorumlock/queue"
)

// Inspect reads and verifies a whole backup, and returns a description of it. It returns an error matching ErrBackup if
// the data is not a backup or is truncated or corrupt, ErrFormat if a newer version wrote it, or the error of r.
func Inspect(r io.Reader) (locktype.BackupInfo, error) {
	return readBackup(r, func(wire.SnapshotHead) {}, func(*queue.Queue) {})
}

// readBackup decodes a backup. For each Raft group it calls onHeader with the snapshot header, and then onLock with the
// state of each lock, which is a queue of its holders and waiters. The data passed to the callbacks is verified only
// once readBackup has returned without an error.
func readBackup(r io.Reader, onHeader func(wire.SnapshotHead), onLock func(*queue.Queue)) (locktype.BackupInfo, error) {
	src, backupHead, err := wire.ReadBackup(r)
	if err != nil {
		return locktype.BackupInfo{}, wrapReadError(err)
	}
	info := locktype.BackupInfo{Cluster: backupHead.Cluster, At: time.UnixMilli(backupHead.At)}
	for range backupHead.Groups {
		position, err := src.Group() // the log index and term at which the next group's snapshot was taken
		if err != nil {
			return locktype.BackupInfo{}, wrapReadError(err)
		}
		snapshot, header, err := wire.ReadSnapshot(src)
		if err != nil {
			return locktype.BackupInfo{}, wrapReadError(err)
		}
		// The snapshot stores one queue for each lock.
		g := locktype.BackupGroup{Index: position.Index, Term: position.Term, Token: header.Token, Locks: header.Queues, Jobs: len(header.Jobs)}
		for process := range header.Registry.Processes() { // the session registry groups sessions by replica or client
			g.Sessions += process.Len()
		}
		// The backup's feature level (log format version) is the highest of its groups.
		info.Level, info.Groups = max(info.Level, int(header.Level)), append(info.Groups, g)
		onHeader(header)
		for {
			q, err := snapshot.Queue()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				return locktype.BackupInfo{}, wrapReadError(err)
			}
			onLock(q)
		}
	}
	if info.Sum, err = src.Close(); err != nil { // Close verifies the checksum and returns it
		return locktype.BackupInfo{}, wrapReadError(err)
	}
	return info, nil
}

// wrapReadError wraps err so that callers can distinguish an unsupported or corrupt backup from an I/O error.
func wrapReadError(err error) error {
	switch {
	case errors.Is(err, wire.ErrVersion):
		return fmt.Errorf("%w: backup: %w", errs.ErrFormat, err)
	case errors.Is(err, wire.ErrMalformed):
		return fmt.Errorf("%w: %w", errs.ErrBackup, err)
	}
	return fmt.Errorf("quorumlock: backup cannot be read: %w", err)
}
