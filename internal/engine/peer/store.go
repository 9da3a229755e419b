package peer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorumlock/quorumlock/internal/engine/writelock"
	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// A Store is a replica's durable record of its peers: their disk IDs (which identify data directories), latest boots
// (process starts) and addresses. Changes are written to its file before the connection that caused them carries any
// message, so a vote or an acknowledgment only ever counts if it comes from a recorded disk.
type Store struct {
	// IsBuffered says that the replica's log is buffered, so that no write needs an fsync. Set it before the Store is shared.
	IsBuffered bool
	// BeforeWrite, if set, is called at the start of each write that needs an fsync, so that a test can make the fsync
	// hang. Set it before the Store is shared.
	BeforeWrite func()

	path string

	// writeMu is held while the file is written. Only its holder changes records, removed and bindings.
	writeMu *writelock.Mutex

	mu      sync.Mutex // guards the fields below; acquired after writeMu, and never held during a write
	records map[uint64]peerState
	removed map[uint64]bool // replicas that were removed from the cluster; they have no record
	changed proc.Broadcast  // notified when the set of peers or an address changes

	conflicts     map[uint64]diskConflict           // replica IDs that were seen with two disks, and that the Raft log has not bound to either yet
	bindings      atomic.Pointer[map[uint64]DiskID] // disk ID that the Raft log binds to each replica ID; written under mu
	bootHistories map[uint64]BootHistory            // boots listed in each peer's last hello (handshake message); not persisted
	latestIDs     uint64                            // see GossipOnlyLatest
}

// peerState is the record of one peer. A boot is identified by an epoch (a counter of process starts) and a random
// incarnation.
type peerState struct {
	diskID        DiskID        // zero if only the address is known
	epoch         uint64        // epoch of the latest boot seen directly; 0 if the peer is known only through gossip
	incarnation   uint64        // random ID of that boot
	gossipedBoots gossipedBoots // boots that other replicas have reported since
	advertisement               // announced address, zone and voting preference; its own epoch field says in which boot they were announced
}

// ErrStoreDamaged is returned when the file of a Store cannot be read or parsed.
var ErrStoreDamaged = errors.New("peer: record of the peers is damaged")

// ErrFull is returned when the Store has reached its limit of peers.
var ErrFull = fmt.Errorf("peer: %d replicas are recorded already", maxPeers)

// storeFile is the JSON format of a Store's file. Some keys differ from the field names, and must stay as they are so
// that existing files can be read.
type storeFile struct {
	Format   int             `json:"format"`
	Peers    []peerRecord    `json:"peers"`
	Removed  []uint64        `json:"removed,omitempty"`
	Bindings []bindingRecord `json:"pairs,omitempty"`
}

type peerRecord struct {
	Replica         uint64 `json:"replica"`
	DiskID          string `json:"storage"`
	Epoch           uint64 `json:"epoch"`
	Incarnation     uint64 `json:"life"`
	Address         string `json:"address,omitempty"`
	Zone            string `json:"zone,omitempty"`
	NoVote          bool   `json:"no_vote,omitempty"`
	AdvertisedEpoch uint64 `json:"said,omitempty"` // epoch in which the peer advertised its address

	// AddressVersion orders addresses within AdvertisedEpoch. It is 0 until another replica supplies an address for the
	// peer. It then becomes the current time in Unix milliseconds. Every later change in that epoch raises it by at
	// least 1.
	AddressVersion int64 `json:"at,omitempty"`

	GossipedBoots []Boot `json:"told,omitempty"`
}

const storeFormat = 1

// CreateStore creates an empty Store at path.
func CreateStore(path string) (*Store, error) {
	s := newStore(path)
	return s, s.save(s.records, s.removed, s.Bindings())
}

// CreateBufferedStore is like CreateStore, for a Store with IsBuffered.
func CreateBufferedStore(path string) (*Store, error) {
	s := newStore(path)
	s.IsBuffered = true
	return s, s.save(s.records, s.removed, s.Bindings())
}

func newStore(path string) *Store {
	s := &Store{path: path, writeMu: writelock.New(), records: make(map[uint64]peerState), removed: make(map[uint64]bool),
		bootHistories: make(map[uint64]BootHistory), conflicts: make(map[uint64]diskConflict)}
	s.bindings.Store(&map[uint64]DiskID{})
	return s
}

// OpenStore loads the Store at path. A missing file is an error, because an empty Store would accept any disk under any
// replica ID.
func OpenStore(path string) (*Store, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrStoreDamaged, err)
	}
	var file storeFile
	if err := json.Unmarshal(raw, &file); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrStoreDamaged, path, err)
	}
	if file.Format != storeFormat {
		return nil, fmt.Errorf("%w: %s: format %d, this version knows %d", ErrStoreDamaged, path, file.Format, storeFormat)
	}
	s := newStore(path)
	for _, id := range file.Removed {
		s.removed[id] = true
	}
	for _, p := range file.Peers {
		r := peerState{epoch: p.Epoch, incarnation: p.Incarnation, advertisement: advertisement{epoch: p.AdvertisedEpoch, addressVersion: p.AddressVersion, address: p.Address, zone: p.Zone, noVote: p.NoVote}}
		if r.diskID.UnmarshalText([]byte(p.DiskID)) != nil || p.Replica == 0 {
			return nil, fmt.Errorf("%w: %s: invalid record of replica %d with disk ID %q", ErrStoreDamaged, path, p.Replica, p.DiskID)
		}
		copy(r.gossipedBoots[:], p.GossipedBoots)
		s.records[p.Replica] = r
	}
	if err := s.loadBindings(file.Bindings); err != nil {
		return nil, err
	}
	return s, nil
}

// Address returns the address that replica advertised, or the one that it was added with, or "".
func (s *Store) Address(replica uint64) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records[replica].address
}

// Addresses returns the address of every recorded peer. An unknown address is "".
func (s *Store) Addresses() map[uint64]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(map[uint64]string, len(s.records))
	for id, r := range s.records {
		all[id] = r.address
	}
	return all
}

// Zone returns the zone that replica advertised, or "".
func (s *Store) Zone(replica uint64) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records[replica].zone
}

// WantsVote reports whether replica wants to be a voter. The default for an unknown replica is true.
func (s *Store) WantsVote(replica uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.records[replica].noVote
}

// diskID returns the disk ID that is bound to or recorded for replica, or zero.
func (s *Store) diskID(replica uint64) DiskID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cmp.Or(s.Bindings()[replica], s.records[replica].diskID)
}

// EverConnected reports whether replica has ever completed a handshake, with this replica or with another.
func (s *Store) EverConnected(replica uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.records[replica]
	return r.epoch != 0 || r.advertisement.epoch != 0
}

// withKnownPeers returns the sorted union of replicas and all recorded peers, without removed replicas.
func (s *Store) withKnownPeers(replicas []uint64) []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.AppendSeq(slices.Clone(replicas), maps.Keys(s.records))
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(id uint64) bool { return s.removed[id] })
}

// Removed reports whether replica was removed from the cluster.
func (s *Store) Removed(replica uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.removed[replica]
}

// NextID returns a replica ID above all used ones. IDs of 2^32 and more are ignored, since they belong to clients.
func NextID(used []uint64) uint64 {
	var highest uint64
	for _, id := range used {
		if id <= math.MaxUint32 {
			highest = max(highest, id)
		}
	}
	return highest + 1
}

// NextID returns a replica ID above all IDs that the Store knows, and above the given ones.
func (s *Store) NextID(others ...uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return NextID(slices.AppendSeq(slices.AppendSeq(slices.AppendSeq(others, maps.Keys(s.records)), maps.Keys(s.removed)), maps.Keys(s.Bindings())))
}

// AddAddress records the address of a replica that was just added. It replaces an address that another replica supplied
// earlier, regardless of clock skew, but not one that the replica advertised itself. It returns ErrFull if the Store is
// full. ctx limits the wait for earlier writes.
func (s *Store) AddAddress(ctx context.Context, replica uint64, address string, at time.Time) error {
	return s.setAddress(ctx, replica, address, at, false /* override */)
}

// OverrideAddress records a new address for a replica that is unreachable at the one that it advertised. The override
// takes precedence over what the replica has advertised so far, until it next advertises an address.
func (s *Store) OverrideAddress(ctx context.Context, replica uint64, address string, at time.Time) error {
	return s.setAddress(ctx, replica, address, at, true /* override */)
}

func (s *Store) setAddress(ctx context.Context, replica uint64, address string, at time.Time, override bool) error {
	return s.transact(ctx, func(save saveFunc) error {
		r, known := s.records[replica]
		switch {
		case s.removed[replica]:
			return nil
		case !known && len(s.records) >= maxPeers:
			return ErrFull
		case r.advertisement.epoch > 0 && !override, r.address == address:
			return nil
		}
		r.addressVersion, r.address = max(at.UnixMilli(), r.addressVersion+1), address
		return s.updateLocked(save, func(records map[uint64]peerState, _ map[uint64]bool) { records[replica] = r })
	})
}

// Remove records that replicas were removed from the cluster. Their IDs are rejected from then on.
func (s *Store) Remove(replicas ...uint64) error {
	return s.transact(context.Background(), func(save saveFunc) error {
		err := s.updateLocked(save, func(records map[uint64]peerState, removed map[uint64]bool) {
			for _, id := range replicas {
				removed[id] = true
				delete(records, id)
			}
		})
		maps.DeleteFunc(s.conflicts, func(id uint64, _ diskConflict) bool { return s.removed[id] })
		return err
	})
}

// updateLocked applies change to a copy of the state, and persists the copy before it takes effect.
func (s *Store) updateLocked(save saveFunc, change func(records map[uint64]peerState, removed map[uint64]bool)) error {
	records, removed := maps.Clone(s.records), maps.Clone(s.removed)
	change(records, removed)
	if maps.Equal(records, s.records) && maps.Equal(removed, s.removed) {
		return nil
	}
	if err := save(records, removed, s.Bindings()); err != nil {
		return err
	}
	sameAddress := func(a, b peerState) bool { return a.address == b.address }
	if !maps.EqualFunc(records, s.records, sameAddress) {
		s.changed.Notify()
	}
	s.records, s.removed = records, removed
	return nil
}

// admit checks a hello against the store and persists the new information in it. It returns:
//   - disconnect: the peers whose connections must be closed, because they were removed, or because a different boot of
//     them was seen and they must repeat the handshake.
//   - superseded: the peers that have lost their replica ID, because the Raft log binds it to another disk. The caller
//     must disconnect each of them, and then dial it once to tell it why. The map holds the addresses to dial.
//   - conflicts: the unbound IDs for which the sender has recorded a different disk.
//
// The error is a *Rejection if the sender must be rejected. Any other error but errQueryAgain means that the store could
// not be written. ctx limits the wait for earlier writes.
func (s *Store) admit(ctx context.Context, self uint64, h *hello) (disconnect []uint64, superseded map[uint64]string, conflicts []diskConflict, err error) {
	err = s.transact(ctx, func(save saveFunc) (err error) {
		disconnect, superseded, conflicts, err = s.admitLocked(save, self, h)
		return err
	})
	return disconnect, superseded, conflicts, err
}

func (s *Store) admitLocked(save saveFunc, self uint64, h *hello) (disconnect []uint64, superseded map[uint64]string, conflicts []diskConflict, err error) {
	if err := s.checkLocked(self, h); err != nil {
		return nil, nil, nil, err
	}
	if s.isQueryOutdatedLocked(h) {
		return nil, nil, nil, errQueryAgain
	}
	superseded, conflicts, err = s.mergeBindingsLocked(save, self, h)
	if err != nil {
		return nil, nil, nil, err
	}
	var newlyRemoved, rebooted []uint64
	for _, id := range h.removed {
		if id != self && id != h.Replica && !s.removed[id] {
			newlyRemoved = append(newlyRemoved, id)
		}
	}
	err = s.updateLocked(save, func(records map[uint64]peerState, removed map[uint64]bool) {
		for _, id := range newlyRemoved {
			removed[id] = true
			delete(records, id)
		}
		if r := records[h.Replica]; r.epoch != 0 && r.boot() != h.boot() {
			rebooted = append(rebooted, h.Replica) // its previous boot may still be running as another process
		}
		records[h.Replica] = peerState{diskID: h.DiskID, epoch: h.Epoch, incarnation: h.Incarnation,
			advertisement: h.nextAdvertisement(records[h.Replica].advertisement)}
		rebooted = append(rebooted, s.mergeGossip(records, removed, self, h)...)
	})
	if err != nil { // the bindings that superseded those peers are already persisted
		return nil, superseded, nil, fmt.Errorf("peer: cannot save the record of replica %d: %w", h.Replica, err)
	}
	s.bootHistories[h.Replica] = h.bootHistory()
	return append(newlyRemoved, rebooted...), superseded, conflicts, nil
}

// nextAdvertisement returns the sender's address, zone and voting preference, which replace the known ones. If the
// address was overridden (OverrideAddress) in the same epoch, the result gets a higher addressVersion. The sender's own
// address then also wins on the replicas that received the override through gossip.
func (h *hello) nextAdvertisement(known advertisement) advertisement {
	next := advertisement{epoch: h.Epoch, addressVersion: known.addressVersion, address: h.Address, zone: h.Zone, noVote: h.NoVote}
	switch {
	case known.epoch != h.Epoch:
		next.addressVersion = 0
	case known.addressVersion > 0 && known != next:
		next.addressVersion++
	}
	return next
}

// mergeGossip merges what a hello reports about third replicas into records. It returns the replicas for which a new
// boot was reported.
func (s *Store) mergeGossip(records map[uint64]peerState, removed map[uint64]bool, self uint64, h *hello) (rebooted []uint64) {
	accepts := func(id uint64) bool {
		_, known := records[id]
		return id != 0 && id != self && id != h.Replica && !removed[id] && (known || len(records) < maxPeers)
	}
	for _, entry := range h.peerDisks {
		if !accepts(entry.replica) {
			continue
		}
		r, isNew := records[entry.replica], false
		if r.diskID == (DiskID{}) {
			r.diskID = entry.diskID
		}
		if r.diskID == entry.diskID {
			r, isNew = r.withGossipedBoot(entry.boot, s.bootHistories[entry.replica])
		}
		records[entry.replica] = r
		if isNew {
			rebooted = append(rebooted, entry.replica)
		}
	}
	for _, g := range h.addressGossip {
		if r := records[g.replica]; accepts(g.replica) && g.advertisement.newerThan(r.advertisement) && !h.disagreesOnDisk(g.replica, r.diskID) {
			r.advertisement = g.advertisement
			records[g.replica] = r
		}
	}
	return rebooted
}

// checkSender runs the checks of admit without recording anything. It is also used on an admitted hello, which gossip
// may have invalidated in the meantime.
func (s *Store) checkSender(self uint64, h *hello) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.checkLocked(self, h)
}

// checkLocked returns a *Rejection if the sender was removed, has the wrong disk or a rolled-back copy of it, or does
// not fit in the store. The caller must hold s.mu.
func (s *Store) checkLocked(self uint64, h *hello) error {
	known, ok := s.records[h.Replica]
	boundDisk, bound := s.Bindings()[h.Replica]
	switch {
	case s.removed[h.Replica]:
		return &Rejection{Code: CodeRemoved, By: self, Text: fmt.Sprintf("replica %d was removed from the cluster", h.Replica)}
	case bound && boundDisk != h.DiskID:
		return &Rejection{Code: CodeWrongOrStaleDisk, By: self, Text: fmt.Sprintf(
			"replica %d has disk ID %s, but the Raft log binds its id to disk ID %s", h.Replica, h.DiskID, boundDisk)}
	case h.contradictsOwnBinding(): // recording this disk would block the one that the log binds to the ID
		return &Rejection{Code: CodeWrongOrStaleDisk, By: self, Text: fmt.Sprintf(
			"replica %d has disk ID %s, but itself reports that the Raft log binds its id to disk ID %s", h.Replica, h.DiskID, h.bindings[h.Replica])}
	case !ok && len(s.records) >= maxPeers: // the protocol has no rejection code for a full store, so borrow one
		return &Rejection{Code: CodeWrongReplica, By: self, Text: fmt.Sprintf("%d replicas are recorded already", maxPeers)}
	case !ok, known.diskID == DiskID{}:
		return nil
	case known.diskID != h.DiskID:
		return &Rejection{Code: CodeWrongOrStaleDisk, By: self, Text: fmt.Sprintf(
			"replica %d has disk ID %s, but was seen with disk ID %s before", h.Replica, h.DiskID, known.diskID)}
	}
	return known.checkHistory(self, h)
}

// fillHello adds what is known about other replicas to a hello, up to the size limits. The highest IDs come first,
// since the receiver is least likely to know them. sinceContact returns the time since the last contact with a replica.
func (s *Store) fillHello(h *hello, sinceContact func(replica uint64) time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	size := 0
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(s.records))) {
		r := s.records[id]
		if r.diskID != (DiskID{}) {
			h.peerDisks = append(h.peerDisks, peerDisk{replica: id, diskID: r.diskID, boot: r.bootToGossip()})
		}
		g := gossip{replica: id, sinceContact: sinceContact(id), advertisement: r.advertisement}
		if size += len(g.append(nil)); size <= maxGossipBytes {
			h.addressGossip = append(h.addressGossip, g)
		}
	}
	removed := slices.Sorted(maps.Keys(s.removed))
	h.removed = removed[max(len(removed)-maxRemovedIDs, 0):]
	s.fillBindingsLocked(h)
}

func (s *Store) save(records map[uint64]peerState, removed map[uint64]bool, bindings map[uint64]DiskID) error {
	file := storeFile{Format: storeFormat, Peers: []peerRecord{}, Removed: slices.Sorted(maps.Keys(removed)), Bindings: bindingRecords(bindings)}
	for _, id := range slices.Sorted(maps.Keys(records)) {
		r := records[id]
		file.Peers = append(file.Peers, peerRecord{Replica: id, DiskID: r.diskID.String(), Epoch: r.epoch, Incarnation: r.incarnation,
			Address: r.address, Zone: r.zone, NoVote: r.noVote, AdvertisedEpoch: r.advertisement.epoch, AddressVersion: r.addressVersion, GossipedBoots: slices.DeleteFunc(slices.Clone(r.gossipedBoots[:]), func(boot Boot) bool { return boot.Epoch == 0 })})
	}
	raw, err := json.MarshalIndent(file, "", "  ")
	if err != nil {
		return err
	}
	raw = append(raw, '\n')
	if s.IsBuffered {
		return ReplaceBuffered(s.path, raw)
	}
	if s.BeforeWrite != nil {
		s.BeforeWrite()
	}
	return ReplaceFile(s.path, raw)
}
