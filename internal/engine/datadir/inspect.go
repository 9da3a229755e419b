package datadir

import (
	"errors"
	"maps"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// A DirectoryInfo describes the owner and the contents of a replica's data directory.
type DirectoryInfo struct {
	Path           string            `json:"path"`
	Cluster        string            `json:"cluster"`
	Replica        uint64            `json:"replica"`
	Hostname       string            `json:"hostname"` // the only host name under which the directory can be used
	Epoch          uint64            `json:"epoch"`    // number of times that the replica was started
	Joined         bool              `json:"joined"`   // the replica was added later, and is not an initial member
	InitialMembers map[uint64]string `json:"initialMembers,omitempty"`
	Peers          map[uint64]string `json:"peers,omitempty"` // the known peers, with their advertised addresses
	Groups         []GroupInfo       `json:"groups,omitempty"`
}

// A GroupInfo describes the stored state of one Raft group.
type GroupInfo struct {
	First        uint64 `json:"first"`     // index of the first log entry; 0 if the log is empty
	Last         uint64 `json:"last"`      // index of the last log entry; 0 if the log is empty
	Committed    uint64 `json:"committed"` // the stored commit index; later entries may be committed too
	Term         uint64 `json:"term"`
	Vote         uint64 `json:"vote"`     // the candidate that received this replica's vote in Term; 0 for none
	Snapshot     uint64 `json:"snapshot"` // index of the newest snapshot; 0 for none
	SnapshotFile string `json:"snapshotFile,omitempty"`
}

// Inspect describes the data directory of a stopped replica. It verifies the files as a start would, and
// modifies only the file that locks the directory.
//
// It returns an error matching ErrDirectory if dir does not belong to a replica, is in use, or is damaged.
func Inspect(dir string) (DirectoryInfo, error) {
	s, err := OpenStopped(dir)
	if err != nil {
		return DirectoryInfo{}, err
	}
	d, identity := s.dir, s.dir.identity
	info := DirectoryInfo{
		Path: d.path, Cluster: identity.Cluster, Replica: identity.Replica, Hostname: identity.Hostname, Epoch: identity.Epoch, Joined: identity.Joined,
		InitialMembers: maps.Clone(identity.InitialMembers),
	}
	store, err := peer.OpenStore(d.file(peerStoreName))
	if err == nil {
		info.Peers = store.Addresses()
		info.Groups, err = s.groups()
	}
	if err != nil && !errors.Is(err, errs.ErrDirectory) {
		err = d.damageError(err)
	}
	if err == nil {
		err = d.readDiscovery() // only verifies the file in which peer discovery keeps its state
	}
	if err == nil {
		// ErrWiped also covers an older copy of the log, which the directory's record of its starts reveals.
		if _, err = d.readBootHistory(); errors.Is(err, errs.ErrWiped) {
			err = dirError(err)
		}
	}
	if err = errors.Join(err, s.Close()); err != nil {
		return DirectoryInfo{}, err
	}
	return info, nil
}

// groups returns the stored state of each group, in group order.
func (s *Stopped) groups() (all []GroupInfo, err error) {
	for _, shard := range s.shards {
		var g GroupInfo
		switch state, err := s.log.ReadRaftState(shard.ShardID, shard.ReplicaID, 0 /* snapshotIndex: the whole log */); {
		case errors.Is(err, raftio.ErrNoSavedLog):
		case err != nil:
			return nil, err
		default:
			g.Term, g.Vote, g.Committed = state.State.Term, state.State.Vote, state.State.Commit
			if state.EntryCount > 0 {
				g.First, g.Last = state.FirstIndex, state.FirstIndex+state.EntryCount-1
			}
		}
		if g.Snapshot, g.SnapshotFile, err = s.dir.recordedSnapshot(s.log, shard); err != nil {
			return nil, err
		}
		all = append(all, g)
	}
	return all, nil
}
