package replica

import (
	"errors"
	"fmt"
	"maps"

	"github.com/lni/dragonboat/v4/raftio"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// A DirectoryInfo says whose a directory is, and what lies there.
type DirectoryInfo struct {
	Path           string            `json:"path"`
	Cluster        string            `json:"cluster"`
	Replica        uint64            `json:"replica"`
	Hostname       string            `json:"hostname"` // under which alone it can be used
	Epoch          uint64            `json:"epoch"`    // how often the replica was started
	Joined         bool              `json:"joined"`   // it was added later, and bootstrapped nothing
	InitialMembers map[uint64]string `json:"initialMembers,omitempty"`
	Peers          map[uint64]string `json:"peers,omitempty"` // who was heard, and where each said that it is dialled
	Groups         []GroupInfo       `json:"groups,omitempty"`

	// Deprecated: Use InitialMembers.
	Founders map[uint64]string
}

// A GroupInfo says how far one Raft group goes in a directory.
type GroupInfo struct {
	First        uint64 `json:"first"`     // entry of the log; 0 if there is none
	Last         uint64 `json:"last"`      // likewise
	Committed    uint64 `json:"committed"` // as far as was noted: what is behind may be, too
	Term         uint64 `json:"term"`
	Vote         uint64 `json:"vote"`     // whom the replica voted for in that term; 0 for nobody
	Snapshot     uint64 `json:"snapshot"` // the index of the newest; 0 for none
	SnapshotFile string `json:"snapshotFile,omitempty"`
}

// InspectDirectory looks into the directory of a stopped replica. It verifies the files as a
// start would, and changes nothing but the lock file.
//
// It returns an error matching ErrDirectory if dir is no replica's, is in use, or is
// damaged.
func InspectDirectory(dir string) (DirectoryInfo, error) {
	s, err := OpenStopped(dir)
	if err != nil {
		return DirectoryInfo{}, err
	}
	d, m := s.dir, s.dir.marker
	info := DirectoryInfo{
		Path: d.path, Cluster: m.Cluster, Replica: m.Replica, Hostname: m.Hostname, Epoch: m.Epoch, Joined: m.Joined,
		InitialMembers: maps.Clone(m.InitialMembers), Founders: maps.Clone(m.InitialMembers),
	}
	store, err := peer.OpenBook(d.file(peerStoreName))
	if err == nil {
		info.Peers = store.Addresses()
		info.Groups, err = s.groups()
	}
	if err != nil && !errors.Is(err, ErrDirectory) {
		err = d.damageError(err)
	}
	if err == nil {
		err = d.readDiscovery()
	}
	if err == nil {
		if _, err = d.readBootHistory(); errors.Is(err, ErrWiped) {
			err = fmt.Errorf("%w: %w", ErrDirectory, err)
		}
	}
	if err = errors.Join(err, s.Close()); err != nil {
		return DirectoryInfo{}, err
	}
	return info, nil
}

// groups returns how far each group goes, in the order of the groups.
func (s *Stopped) groups() (all []GroupInfo, err error) {
	for _, node := range s.shards {
		var g GroupInfo
		switch state, err := s.log.ReadRaftState(node.ShardID, node.ReplicaID, 0); {
		case errors.Is(err, raftio.ErrNoSavedLog):
		case err != nil:
			return nil, err
		default:
			g.Term, g.Vote, g.Committed = state.State.Term, state.State.Vote, state.State.Commit
			if state.EntryCount > 0 {
				g.First, g.Last = state.FirstIndex, state.FirstIndex+state.EntryCount-1
			}
		}
		if g.Snapshot, g.SnapshotFile, err = s.dir.recordedSnapshot(s.log, node); err != nil {
			return nil, err
		}
		all = append(all, g)
	}
	return all, nil
}
