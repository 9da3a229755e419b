package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"syscall"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/engine/raft"
	"github.com/quorumlock/quorumlock/internal/engine/raftlog"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// A Stopped gives read access to the data directory of a replica that is not running. It holds the directory's lock, so
// that no replica can start there.
type Stopped struct {
	dir    *Dir
	log    *raftlog.Store
	shards []raftio.NodeInfo // dragonboat's shard and replica ID for each Raft group
}

// OpenStopped locks and opens the directory of a replica that is not running. It modifies only the lock file.
//
// It returns an error matching ErrDirectory if dir does not belong to a replica, is in use, or is damaged.
func OpenStopped(dir string) (*Stopped, error) {
	d, err := openStoppedDirectory(dir)
	if err != nil {
		return nil, err
	}
	s := &Stopped{dir: d}
	if s.log, err = d.openLogReadOnly(); err == nil {
		s.shards, err = d.checkLogOwner(s.log)
	}
	if err != nil {
		_ = s.Close()
		return nil, d.damageError(err)
	}
	return s, nil
}

// Close closes the log and unlocks the directory.
func (s *Stopped) Close() (err error) {
	if s.log != nil {
		err = s.log.Close()
	}
	s.dir.Release()
	return dirError(err)
}

// Cluster returns the name of the replica's cluster.
func (s *Stopped) Cluster() string { return s.dir.identity.Cluster }

// Groups returns the number of Raft groups in the log.
func (s *Stopped) Groups() int { return len(s.shards) }

// Replay restores m from a group's newest snapshot and applies all later entries, committed or not. It returns the
// index and the term of the last entry. payloadOf extracts the command from an entry.
func (s *Stopped) Replay(group int, m raft.StateMachine, payloadOf func(raftpb.Entry) ([]byte, error)) (index, term uint64, err error) {
	shard := s.shards[group]
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w: group %d: %w", errs.ErrDirectory, shard.ShardID-1, err)
		}
	}()
	index, file, err := s.dir.recordedSnapshot(s.log, shard)
	if err != nil {
		return 0, 0, err
	}
	if file != "" {
		if err := loadSnapshot(index, file, m); err != nil {
			return 0, 0, fmt.Errorf("snapshot: %w", err)
		}
	}
	ss, err := s.log.GetSnapshot(shard.ShardID, shard.ReplicaID)
	if err != nil {
		return 0, 0, err
	}
	term = ss.Term
	state, err := s.log.ReadRaftState(shard.ShardID, shard.ReplicaID, index)
	switch {
	case errors.Is(err, raftio.ErrNoSavedLog):
		return index, term, nil
	case err != nil:
		return 0, 0, err
	case state.EntryCount > 0 && state.FirstIndex > index+1:
		return 0, 0, fmt.Errorf("entry %d is missing", index+1)
	}
	for {
		entries, _, err := s.log.IterateEntries(nil /* entries */, 0 /* size */, shard.ShardID, shard.ReplicaID, index+1, math.MaxUint64, raftlog.MaxReadBytes)
		if err != nil || len(entries) == 0 {
			return index, term, err
		}
		for _, e := range entries {
			if e.Index != index+1 {
				return 0, 0, fmt.Errorf("entry %d is missing", index+1)
			}
			index, term = e.Index, max(e.Term, ss.Term)
			cmd, err := payloadOf(e)
			if err != nil {
				return 0, 0, err
			}
			m.Apply([]raft.Entry{{Index: e.Index, Cmd: cmd}})
		}
	}
}

// openStoppedDirectory locks the directory of a replica that is not running, and reads its manifest.
func openStoppedDirectory(dir string) (*Dir, error) {
	path, err := resolvePath(dir)
	if err != nil {
		return nil, dirError(err)
	}
	d := &Dir{path: path}
	raw, err := os.ReadFile(d.file(manifestName))
	if err != nil {
		return nil, fmt.Errorf("%w: %s is not the directory of a replica: %w", errs.ErrDirectory, path, err)
	}
	if d.identity, err = decodeManifest(raw); err != nil {
		return nil, d.damageError(fmt.Errorf("%s: %w", d.file(manifestName), err))
	}
	if d.identity.State != stateBootstrapped {
		return nil, fmt.Errorf("%w: replica %d in %s has never been part of a cluster", errs.ErrDirectory, d.identity.Replica, path)
	}
	if id, ok := openDirs.claim(path, d.identity.Replica); !ok {
		return nil, fmt.Errorf("%w: %s is in use by this process, as replica %d", errs.ErrDirectory, path, id)
	}
	d.lock, err = lockDirectory(path, os.O_RDWR|os.O_CREATE)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) { // a disk salvaged from a lost cluster may be mounted read-only
		d.lock, err = lockDirectory(path, os.O_RDONLY)
	}
	if err != nil {
		openDirs.release(path)
		return nil, err
	}
	return d, nil
}

// openLogReadOnly finds the log below dragonboat's directory and opens it read-only.
func (d *Dir) openLogReadOnly() (*raftlog.Store, error) {
	dragonboatDir, found := d.EngineDir(), ""
	err := filepath.WalkDir(dragonboatDir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.IsDir() && e.Name() == raftlog.Directory {
			found = path
			return fs.SkipAll
		}
		return err
	})
	if err == nil && found == "" {
		err = fmt.Errorf("%s holds no log", dragonboatDir)
	}
	if err != nil {
		return nil, err
	}
	return raftlog.OpenReadOnly(vfs.Default, found)
}
