package datadir

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// snapshotPartitions is the number of directories over which dragonboat spreads the groups' snapshots.
const snapshotPartitions = 512

// Dragonboat's numbers of execution workers and log partitions. They determine the layout of the log on disk, so
// they can never change for an existing directory.
const (
	ExecShards = 1
	LogShards  = 1
)

// DeploymentID returns the number by which dragonboat distinguishes clusters. It is never 0 or 1, which disable the
// check.
func DeploymentID(cluster string) uint64 {
	sum := sha256.Sum256([]byte("cluster\x00" + cluster))
	return binary.BigEndian.Uint64(sum[:]) | 2
}

// hostDir returns the directory in which dragonboat keeps the log and the snapshots. Its path contains the hostname of
// the first start, which is in OriginalHostname if Hostname has been overridden.
func (d *Dir) hostDir() string {
	identity := &d.identity
	return filepath.Join(d.EngineDir(), cmp.Or(identity.OriginalHostname, identity.Hostname), fmt.Sprintf("%020d", DeploymentID(identity.Cluster)))
}

// snapshotsDir returns the directory that holds a subdirectory for each snapshot of a group.
func (d *Dir) snapshotsDir(group raftio.NodeInfo) string {
	return filepath.Join(d.hostDir(), fmt.Sprintf("snapshot-part-%d", group.ShardID%snapshotPartitions),
		fmt.Sprintf("snapshot-%d-%d", group.ShardID, group.ReplicaID))
}

// CheckEngine verifies that the log on disk is consistent with each group's snapshots in files. Call it before Boot,
// which writes, so that a rejected directory can still be repaired.
func (d *Dir) CheckEngine(files, disk vfs.FS) error {
	if d.identity.State == stateBootstrapping {
		return nil
	}
	log, err := raftlog.OpenReadOnly(disk, filepath.Join(d.hostDir(), raftlog.Directory))
	if err != nil {
		return d.damageError(err)
	}
	defer func() { _ = log.Close() }() // opened read-only
	d.isBuffered = log.WasWrittenBuffered()
	if _, err := d.checkLogOwner(log); err != nil {
		return d.damageError(err)
	}
	for i := range max(d.identity.Groups, 1) {
		group := raftio.NodeInfo{ShardID: uint64(i + 1), ReplicaID: d.identity.Replica}
		_, file, err := d.recordedSnapshot(log, group)
		if err == nil {
			err = checkWritable(files, d.snapshotsDir(group))
		}
		if err == nil && file != "" {
			err = checkWritable(files, filepath.Dir(file)) // dragonboat empties it after the next snapshot
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkLogOwner returns an error if the log belongs to another replica, and otherwise the groups in it.
func (d *Dir) checkLogOwner(log *raftlog.Store) ([]raftio.NodeInfo, error) {
	groups, err := log.ListNodeInfo()
	for _, group := range groups {
		if group.ReplicaID != d.identity.Replica {
			return nil, fmt.Errorf("the log in %s is that of replica %d, not %d", d.EngineDir(), group.ReplicaID, d.identity.Replica)
		}
	}
	return groups, err
}

// recordedSnapshot verifies and returns the snapshot from which dragonboat would start a group, if any. Dragonboat
// stops the process if that snapshot is missing or damaged, and deletes all others. See "Log and snapshots" in
// docs/design/engine.md.
func (d *Dir) recordedSnapshot(log *raftlog.Store, group raftio.NodeInfo) (index uint64, file string, err error) {
	record, err := log.GetSnapshot(group.ShardID, group.ReplicaID)
	if err != nil {
		return 0, "", d.damageError(err)
	}
	dir := d.snapshotsDir(group)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, "", d.damageError(err)
	}
	for _, e := range entries {
		if e.IsDir() && snapshotDirPattern.MatchString(e.Name()) {
			if err := d.checkSnapshotDir(filepath.Join(dir, e.Name()), record.Index); err != nil {
				return 0, "", err
			}
		}
	}
	if record.Index == 0 {
		return 0, "", nil
	}
	file = SnapshotFile(filepath.Join(dir, fmt.Sprintf("snapshot-%016X", record.Index)))
	if err := checkRecorded(file, &record); err != nil {
		return 0, "", d.damageError(fmt.Errorf("the log depends on snapshot %s: %w", file, err))
	}
	return record.Index, file, nil
}

// checkSnapshotDir returns an error if the snapshot in dir contradicts the log in a way that no crash explains.
// recordedIndex is the index of the newest snapshot that the log records.
func (d *Dir) checkSnapshotDir(dir string, recordedIndex uint64) error {
	index, err := strconv.ParseUint(strings.TrimPrefix(filepath.Base(dir), "snapshot-"), 16, 64)
	if err != nil {
		return d.damageError(err)
	}
	flag := filepath.Join(dir, snapshotPendingFlag)
	switch raw, err := os.ReadFile(flag); {
	case err == nil:
		var pending raftpb.Snapshot
		if content, ok := parseFlagFile(raw); ok && unmarshal(&pending, content) == nil && pending.Index == index {
			return nil
		}
		if index == recordedIndex {
			return fmt.Errorf("%w: %s is damaged. The log already records that snapshot, so delete that file", errs.ErrDirectory, flag)
		}
		return fmt.Errorf("%w: %s is damaged. The log does not use that snapshot, so delete %s", errs.ErrDirectory, flag, dir)
	case !errors.Is(err, fs.ErrNotExist):
		return d.damageError(err)
	case index <= recordedIndex:
		return nil
	}
	file := SnapshotFile(dir)
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		return nil // its removal was interrupted: see RemovePendingSnapshot
	}
	return d.damageError(fmt.Errorf("the log in %s has no record of snapshot %s, so the log is older than the snapshot or was truncated",
		filepath.Join(d.hostDir(), raftlog.Directory), file))
}

// checkRecorded verifies that a snapshot file is intact and matches the log's record of it.
func checkRecorded(file string, record *raftpb.Snapshot) error {
	size, sum, err := checkSnapshot(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return errors.New("the file is missing")
	case err != nil:
		return err
	case size != record.FileSize, len(record.Checksum) > 0 && !bytes.Equal(sum, record.Checksum): // a received snapshot has no checksum
		return errors.New("the file does not match the snapshot recorded in the log")
	}
	return nil
}
