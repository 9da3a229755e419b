package quorumlock

import (
	"errors"
	"fmt"
	"io"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/engine/replica"
)

// InspectBackup reads a backup to its end and describes it. It returns an error matching
// ErrBackup if r has no backup, or a truncated or damaged one; ErrFormat for one of a newer
// version; or the error of r.
func InspectBackup(r io.Reader) (BackupInfo, error) {
	if r == nil {
		return BackupInfo{}, fmt.Errorf("%w: nil reader", ErrBackup)
	}
	return backup.Inspect(r)
}

// A DirectoryInfo describes the directory of a replica.
type DirectoryInfo = replica.DirectoryInfo

// A GroupInfo describes the log of one Raft group in a directory.
type GroupInfo = replica.GroupInfo

// InspectDirectory describes the directory of a stopped replica. It verifies the files as a
// start would, and changes nothing but the lock file. The directory may be read-only.
//
// It returns an error matching ErrDirectory if dir is not a replica's, is in use, or is
// damaged.
func InspectDirectory(dir string) (DirectoryInfo, error) { return replica.InspectDirectory(dir) }

// BackupDirectory writes a backup from the directory of a stopped replica, for a cluster
// that has lost its majority. It changes nothing there but the lock file.
//
// The backup has everything on the replica's disk, which may be less than the cluster had
// committed: what only the lost replicas had is missing. It also includes entries that the
// replica received and never learned to be committed. So a tick may count as claimed that
// never ran, but none runs twice. Of two replicas, take the backup with the higher term,
// then the higher index: see BackupGroup.
//
// It returns an error matching ErrDirectory if dir is not a replica's, is in use or is
// damaged; ErrFormat if a newer version wrote it; or the error of w.
func BackupDirectory(dir string, w io.Writer) error {
	s, err := replica.OpenStopped(dir)
	if err != nil {
		return err
	}
	return errors.Join(backup.WriteStopped(s, w), s.Close())
}
