package quorumlock

import (
	"errors"
	"fmt"
	"io"

	"github.com/quorumlock/quorumlock/internal/cluster/backup"
	"github.com/quorumlock/quorumlock/internal/engine/datadir"
)

// InspectBackup reads a whole backup from r and describes it. It returns an error matching ErrBackup if the data is not
// a backup or is truncated or corrupt, ErrFormat if a newer version wrote it, or the error of r.
func InspectBackup(r io.Reader) (BackupInfo, error) {
	if r == nil {
		return BackupInfo{}, fmt.Errorf("%w: nil reader", ErrBackup)
	}
	return backup.Inspect(r)
}

// A DirectoryInfo describes the directory of a replica. It has these fields:
//
//   - Path (string) is the directory.
//   - Cluster (string) and Replica (uint64) are the name of the cluster and the ID of the replica.
//   - Hostname (string) is the only host name under which the directory can be used.
//   - Epoch (uint64) is the number of times that the replica was started.
//   - Joined (bool) reports that the replica was added later, and is not an initial member.
//   - InitialMembers and Peers (map[uint64]string) have the addresses of the initial members and the known peers, by
//     ID.
//   - Groups has a [GroupInfo] for each Raft group.
type DirectoryInfo = datadir.DirectoryInfo

// A GroupInfo describes the log of one Raft group in a directory. SnapshotFile is a string, and the other fields have
// the type uint64:
//
//   - First and Last are the indexes of the first and the last log entry, or 0 if the log is empty.
//   - Committed is the stored commit index. Later entries may be committed too.
//   - Term is the Raft term, and Vote is the candidate that this replica voted for in that term, or 0.
//   - Snapshot is the index of the newest snapshot, or 0, and SnapshotFile is its file.
type GroupInfo = datadir.GroupInfo

// InspectDirectory describes the directory of a stopped replica. It verifies the files as [Open] would. It writes only
// to the file that locks the directory against other processes, and also works on a read-only directory.
//
// It returns an error matching ErrDirectory if dir is not a replica's directory, is in use or is corrupt.
func InspectDirectory(dir string) (DirectoryInfo, error) { return datadir.Inspect(dir) }

// BackupDirectory writes a backup from the directory of a stopped replica. Use it when the cluster has lost its quorum.
// In the directory, it writes only to the file that locks the directory.
//
// The backup contains everything on the replica's disk. It lacks committed entries that only the lost replicas had, and
// includes entries that this replica received but did not know to be committed. So a tick (a scheduled run of a job,
// see [Node.ClaimTick]) whose claim is missing can be claimed again, and a tick that never ran may count as claimed.
// Given backups of two replicas, choose the one with the higher term, then the higher index (see [BackupGroup]).
//
// It returns an error matching ErrDirectory if dir is not a replica's directory, is in use or is corrupt; ErrFormat if
// a newer version wrote it; or the error of w.
func BackupDirectory(dir string, w io.Writer) error {
	s, err := datadir.OpenStopped(dir)
	if err != nil {
		return err
	}
	return errors.Join(backup.WriteStopped(s, w), s.Close())
}
