package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// An ID binding ties a replica ID to one disk ID, the random ID of a data directory. Bindings are committed in the Raft
// log, persisted in the Store and gossiped in hellos (handshake messages). The Store also has a record for each peer,
// with the disk ID that was observed in handshakes. A binding overrides that observation.

// ErrBindingConflict is returned for a binding that contradicts a known one. A Raft log binds each ID only once, so the
// cluster must have been bootstrapped twice, and has two unrelated log histories.
var ErrBindingConflict = errors.New("peer: two logs of one cluster")

// A diskConflict describes a replica ID that is not bound yet and has been seen with two different disks.
type diskConflict struct {
	replica  uint64
	ours     DiskID // the disk recorded locally
	reporter uint64 // the peer that reported a different disk
	theirs   DiskID
}

func (d diskConflict) Error() string {
	return fmt.Sprintf("two processes run under replica id %d: this replica has recorded disk ID %s, and replica %d has recorded disk ID %s. "+
		"Neither can exchange Raft messages until the log binds the id to one of the disks: stop the process that was started by mistake, "+
		"and start it under an id "+
		"of its own. If the id is never bound, call RemoveReplica(ctx, %d) and add a replica under a new id",
		d.replica, d.ours, d.reporter, d.theirs, d.replica)
}

// Bindings returns the disk ID that is bound to each replica ID. The caller must not modify the map.
func (s *Store) Bindings() map[uint64]DiskID { return *s.bindings.Load() }

// Bind persists ID bindings. self is this replica's ID. It returns the addresses of the superseded replicas: those that
// were recorded with a disk other than the one now bound. If an ID is already bound to another disk, it changes nothing
// and returns ErrBindingConflict.
//
// If the store's file cannot be written, Bind normally changes nothing and returns the error. It ignores the failure if
// every new binding is of one of two kinds, and the next write then persists them. The first kind repeats the disk ID
// in the peer's record, which is already on disk and rejects any other disk. The second is this replica's own binding,
// which the replica reads from the log again at its next start.
func (s *Store) Bind(self uint64, bindings map[uint64]DiskID) (superseded map[uint64]string, err error) {
	err = s.transact(context.Background(), func(save saveFunc) (err error) {
		superseded, err = s.bindLocked(save, self, bindings)
		return err
	})
	return superseded, err
}

func (s *Store) bindLocked(save saveFunc, self uint64, bindings map[uint64]DiskID) (superseded map[uint64]string, err error) {
	before := s.Bindings()
	if id, theirs, conflict := findBindingConflict(before, bindings); conflict {
		return nil, fmt.Errorf("%w: replica id %d is bound to disk ID %s in one log, and to %s in the other", ErrBindingConflict, id, before[id], theirs)
	}
	after := maps.Clone(before)
	maps.Copy(after, bindings)
	if len(after) == len(before) {
		return nil, nil
	}
	records := maps.Clone(s.records)
	superseded = make(map[uint64]string)
	mustPersist := false // whether a binding adds to what the records say
	for id, disk := range bindings {
		r, known := records[id]
		if id == self || r.diskID == disk || before[id] == disk {
			continue
		}
		mustPersist = true
		switch {
		case !known:
		case r.diskID == DiskID{}:
			r.diskID = disk
			records[id] = r
		default: // the record describes a different disk
			records[id] = peerState{diskID: disk}
			superseded[id] = r.address
		}
	}
	err = save(records, s.removed, after)
	mayIgnoreFailure := !mustPersist && !errors.Is(err, errMustWrite)
	if err != nil && !mayIgnoreFailure {
		return nil, err
	}
	s.bindings.Store(&after)
	s.records = records
	for id := range superseded {
		delete(s.bootHistories, id)
	}
	maps.DeleteFunc(s.conflicts, func(id uint64, _ diskConflict) bool { return after[id] != DiskID{} })
	return superseded, nil
}

// findBindingConflict returns the lowest replica ID that ours and theirs bind to different disks, and its disk in
// theirs.
func findBindingConflict(ours, theirs map[uint64]DiskID) (id uint64, diskID DiskID, found bool) {
	for _, id := range slices.Sorted(maps.Keys(theirs)) {
		if disk, ok := ours[id]; ok && disk != theirs[id] {
			return id, theirs[id], true
		}
	}
	return 0, DiskID{}, false
}

// AllowsDisk reports whether replica is either unbound or bound to diskID.
func (s *Store) AllowsDisk(replica uint64, diskID DiskID) bool {
	disk, bound := s.Bindings()[replica]
	return !bound || disk == diskID
}

// SeenDisks returns the disk IDs of the peers that this replica has had a handshake with.
func (s *Store) SeenDisks() map[uint64]DiskID {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen := make(map[uint64]DiskID)
	for id, r := range s.records {
		if r.epoch > 0 { // only a direct handshake records the epoch (the peer's boot number)
			seen[id] = r.diskID
		}
	}
	return seen
}

// Conflicts returns an error for each replica ID that may not participate because it is unbound and was seen with two
// disks.
func (s *Store) Conflicts() map[uint64]error {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(map[uint64]error, len(s.conflicts))
	for id, d := range s.conflicts {
		all[id] = d
	}
	return all
}

// HasConflict reports whether replica is unbound and was seen with two disks.
func (s *Store) HasConflict(replica uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, ok := s.conflicts[replica]
	return ok
}

// mergeBindingsLocked adopts the bindings in a hello. It returns the peers that they supersede, as Bind does, and the
// unbound IDs for which the sender has recorded a different disk than this replica has. The caller
// must hold s.mu.
func (s *Store) mergeBindingsLocked(save saveFunc, self uint64, h *hello) (superseded map[uint64]string, conflicts []diskConflict, err error) {
	ours := s.Bindings()
	if id, theirs, conflict := findBindingConflict(ours, h.bindings); conflict {
		return nil, nil, &Rejection{Code: CodeBootstrapMismatch, By: self, Text: fmt.Sprintf(
			"replica id %d is bound to disk ID %s in the log of replica %d, and to disk ID %s in the log of replica %d: "+
				"the cluster was bootstrapped twice", id, ours[id], self, theirs, h.Replica)}
	}
	superseded, err = s.bindLocked(save, self, h.bindings)
	if err != nil {
		return nil, nil, fmt.Errorf("peer: cannot save the record of replica %d: %w", h.Replica, err)
	}
	for _, entry := range h.peerDisks {
		known := s.records[entry.replica].diskID
		if _, bound := s.Bindings()[entry.replica]; bound || known == (DiskID{}) || known == entry.diskID || entry.replica == self {
			continue
		}
		d := diskConflict{entry.replica, known, h.Replica, entry.diskID}
		s.conflicts[entry.replica] = d
		conflicts = append(conflicts, d)
	}
	return superseded, conflicts, nil
}

// contradictsOwnBinding reports whether the hello itself binds the sender's ID to a different disk.
func (h *hello) contradictsOwnBinding() bool {
	disk, bound := h.bindings[h.Replica]
	return bound && disk != h.DiskID
}

// disagreesOnDisk reports whether the hello lists replica with a disk that differs from recordedDisk. The hello's
// gossip about that replica then describes a different process. The result is false if recordedDisk is zero.
func (h *hello) disagreesOnDisk(replica uint64, recordedDisk DiskID) bool {
	return slices.ContainsFunc(h.peerDisks, func(entry peerDisk) bool {
		return entry.replica == replica && entry.diskID != recordedDisk && recordedDisk != DiskID{}
	})
}

func (h *hello) appendBindings(b []byte) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(len(h.bindings)))
	for _, id := range slices.Sorted(maps.Keys(h.bindings)) {
		disk := h.bindings[id]
		b = append(binary.BigEndian.AppendUint64(b, id), disk[:]...)
	}
	return b
}

func (h *hello) decodeBindings(r *reader) {
	n := int(r.uint16())
	for ; n > 0 && !r.failed; n-- {
		h.addBinding(r.uint64(), r.diskID())
	}
}

func (h *hello) addBinding(replica uint64, diskID DiskID) {
	if h.bindings == nil {
		h.bindings = make(map[uint64]DiskID)
	}
	h.bindings[replica] = diskID
}

// fillBindingsLocked adds the bindings to a hello. If there are too many, it keeps those of the highest replica IDs.
// The caller must hold s.mu.
func (s *Store) fillBindingsLocked(h *hello) {
	bindings := s.Bindings()
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(bindings)), func(id uint64) bool { return s.removed[id] })
	for _, id := range ids[max(len(ids)-maxPeers, 0):] {
		_, isPeer := s.records[id]
		if isOld := s.latestIDs > 0 && id+s.latestIDs < ids[len(ids)-1]; !isOld || isPeer || id == h.Replica {
			h.addBinding(id, bindings[id])
		}
	}
}

// GossipOnlyLatest limits the bindings in a hello to those of present peers and of the latest n replica IDs, unless n is
// 0. In a cluster that forgets removals, replicas would otherwise pass on the binding of a removed replica forever.
func (s *Store) GossipOnlyLatest(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latestIDs = uint64(n)
}

// bindingRecord is the JSON format of a binding in a Store's file. The keys are fixed by the file format.
type bindingRecord struct {
	Replica uint64 `json:"replica"`
	DiskID  string `json:"storage"`
}

func bindingRecords(bindings map[uint64]DiskID) (list []bindingRecord) {
	for _, id := range slices.Sorted(maps.Keys(bindings)) {
		list = append(list, bindingRecord{id, bindings[id].String()})
	}
	return list
}

func (s *Store) loadBindings(list []bindingRecord) error {
	bindings := make(map[uint64]DiskID)
	for _, p := range list {
		var disk DiskID
		if disk.UnmarshalText([]byte(p.DiskID)) != nil || p.Replica == 0 {
			return fmt.Errorf("%w: %s: invalid binding of replica %d to disk ID %q", ErrStoreDamaged, s.path, p.Replica, p.DiskID)
		}
		bindings[p.Replica] = disk
	}
	s.bindings.Store(&bindings)
	return nil
}
