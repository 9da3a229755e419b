package replica

import (
	"math"
	"path/filepath"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

type guardedLogFactory struct {
	config.LogDBFactory
	guard *diskGuard
}

func (f guardedLogFactory) Create(conf config.NodeHostConfig, onBusy config.LogDBCallback, dirs, walDirs []string) (raftio.ILogDB, error) {
	log, err := f.LogDBFactory.Create(conf, onBusy, dirs, walDirs)
	if err != nil {
		return nil, err
	}
	return guardedLog{log, f.guard}, nil
}

// A guardedLog passes the errors of a log store to a diskGuard. Dragonboat calls the other methods only during Open.
type guardedLog struct {
	raftio.ILogDB
	guard *diskGuard
}

// SaveRaftState blocks after a failure, like a disk that hangs. Dragonboat acts on the updates as soon as it returns.
func (l guardedLog) SaveRaftState(updates []raftpb.Update, worker uint64) error {
	if !l.guard.try(func() error { return l.ILogDB.SaveRaftState(updates, worker) }) {
		<-l.guard.stopped
	}
	return nil
}

// SaveSnapshots aborts the snapshot after a failure, since its file may be incomplete.
func (l guardedLog) SaveSnapshots(updates []raftpb.Update) error {
	if !l.guard.try(func() error { return l.ILogDB.SaveSnapshots(updates) }) {
		return statemachine.ErrSnapshotAborted
	}
	for i := range updates {
		saved := &updates[i].Snapshot
		l.guard.snapshotSizes.Store(snapshotsDirOf(saved.Filepath), int64(saved.FileSize))
	}
	return nil
}

// snapshotsDirOf returns the directory of a group's snapshots, given the file of one of them.
func snapshotsDirOf(file string) string { return filepath.Dir(filepath.Dir(file)) }

// GetSnapshot returns the highest index after a failure. A running shard calls it only to assert that the snapshot
// that it removes is not the newest.
func (l guardedLog) GetSnapshot(shard, replica uint64) (raftpb.Snapshot, error) {
	newest, err := l.ILogDB.GetSnapshot(shard, replica)
	if l.guard.started.Load() && !l.guard.try(func() error { return err }) {
		return raftpb.Snapshot{Index: math.MaxUint64}, nil
	}
	return newest, err
}

// IterateEntries reports after a failure that no entry fits, as it does for flow control. Dragonboat then sends and
// applies none.
func (l guardedLog) IterateEntries(entries []raftpb.Entry, size, shard, replica, low, high, maxSize uint64) ([]raftpb.Entry, uint64, error) {
	read, size, err := l.ILogDB.IterateEntries(entries, size, shard, replica, low, high, maxSize)
	if !l.guard.try(func() error { return err }) {
		return entries, maxSize + 1, nil
	}
	return read, size, nil
}

func (l guardedLog) RemoveEntriesTo(shard, replica, last uint64) error {
	l.guard.try(func() error { return l.ILogDB.RemoveEntriesTo(shard, replica, last) })
	return nil
}

func (l guardedLog) CompactEntriesTo(shard, replica, last uint64) (<-chan struct{}, error) {
	l.guard.try(func() error {
		_, err := l.ILogDB.CompactEntriesTo(shard, replica, last)
		return err
	})
	return proc.Closed, nil // the store works synchronously
}

// Close ignores an error, since nothing depends on the closing record. If NewNodeHost is failing, that error would
// replace the cause.
func (l guardedLog) Close() error {
	_ = l.ILogDB.Close()
	return nil
}
