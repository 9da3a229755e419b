package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// A replica id belongs to one storage. Which one, the log of the replicas says: it is told to
// the Book, which keeps it, and travels in greetings. What was merely seen yields to it.

// ErrParted is returned for a pair that contradicts one on record. Each comes from a log, and
// one log has one pair for an id: there are two.
var ErrParted = errors.New("peer: two logs of one cluster")

// A dispute is an id that is not paired yet, and under which replicas have seen two storages.
type dispute struct {
	replica uint64
	ours    Storage // what is on record here
	by      uint64  // who says otherwise
	theirs  Storage
}

func (d dispute) Error() string {
	return fmt.Sprintf("two processes run under replica id %d: storage %s is on record here, and replica %d has storage %s on record. "+
		"Neither takes part before the log names one of them: stop the process that was started by mistake, and start it under an id "+
		"of its own. If neither is ever named, call RemoveReplica(ctx, %d) and add a replica under a new id",
		d.replica, d.ours, d.by, d.theirs, d.replica)
}

// Pairs returns the storages that replica ids belong to. They must not be changed.
func (b *Book) Pairs() map[uint64]Storage {
	if pairs := b.pairs.Load(); pairs != nil {
		return *pairs
	}
	return nil
}

// Pair notes to which storages replica ids belong, durably. It returns the ids under which
// another storage was on record, and where that one was dialled. The error is ErrParted, with nothing changed, if one of them
// belongs to another storage already.
//
// Pairs that say no more than the record does are kept also when they cannot be written, until
// something is: the record, which is on disk, refuses any other storage as well. So does
// the pair of self, of which the log tells this replica at its next start.
func (b *Book) Pair(self uint64, pairs map[uint64]Storage) (overruled map[uint64]string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.pairLocked(self, pairs)
}

func (b *Book) pairLocked(self uint64, pairs map[uint64]Storage) (overruled map[uint64]string, err error) {
	before := b.Pairs()
	if id, theirs, parted := contradiction(before, pairs); parted {
		return nil, fmt.Errorf("%w: replica id %d belongs to storage %s in one, and to %s in the other", ErrParted, id, before[id], theirs)
	}
	after := maps.Clone(before)
	if after == nil {
		after = make(map[uint64]Storage)
	}
	maps.Copy(after, pairs)
	if len(after) == len(before) {
		return nil, nil
	}
	records := maps.Clone(b.records)
	overruled = make(map[uint64]string)
	says := false // more than the record does
	for id, s := range pairs {
		r, known := records[id]
		if id == self || r.storage == s || before[id] == s {
			continue
		}
		says = true
		switch {
		case !known:
		case r.storage == Storage{}:
			r.storage = s
			records[id] = r
		default: // what is known is of another storage
			records[id] = record{storage: s}
			delete(b.lineages, id)
			overruled[id] = r.address
		}
	}
	b.pairs.Store(&after)
	if err := b.save(records, b.gone); err != nil && says {
		b.pairs.Store(&before)
		return nil, err
	}
	b.records = records
	maps.DeleteFunc(b.disputes, func(id uint64, _ dispute) bool { return after[id] != Storage{} })
	return overruled, nil
}

// contradiction returns an id that belongs to different storages.
func contradiction(ours, theirs map[uint64]Storage) (id uint64, storage Storage, found bool) {
	for _, id := range slices.Sorted(maps.Keys(theirs)) {
		if s, ok := ours[id]; ok && s != theirs[id] {
			return id, theirs[id], true
		}
	}
	return 0, Storage{}, false
}

// Owns tells whether replica may have a storage: whether its id belongs to no other one.
func (b *Book) Owns(replica uint64, storage Storage) bool {
	s, paired := b.Pairs()[replica]
	return !paired || s == storage
}

// Seen returns the storages with which replicas were met by this one itself.
func (b *Book) Seen() map[uint64]Storage {
	b.mu.Lock()
	defer b.mu.Unlock()
	seen := make(map[uint64]Storage)
	for id, r := range b.records {
		if r.epoch > 0 {
			seen[id] = r.storage
		}
	}
	return seen
}

// Disputes returns why some ids take no part.
func (b *Book) Disputes() map[uint64]error {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := make(map[uint64]error, len(b.disputes))
	for id, d := range b.disputes {
		all[id] = d
	}
	return all
}

// Disputed tells whether two storages are known of an id that is not paired.
func (b *Book) Disputed(replica uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, yes := b.disputes[replica]
	return yes
}

// hearPairs takes over what a greeting says of pairs and returns whom that overrules, and which
// sightings of the other contradict the record of an id that is not paired. b.mu is held.
func (b *Book) hearPairs(self uint64, h *hello) (overruled map[uint64]string, disputes []dispute, err error) {
	ours := b.Pairs()
	if id, theirs, parted := contradiction(ours, h.pairs); parted {
		return nil, nil, &Refusal{Code: CodeMembers, By: self, Text: fmt.Sprintf(
			"replica id %d belongs to storage %s in the log of replica %d, and to storage %s in that of replica %d: "+
				"the cluster was bootstrapped twice", id, ours[id], self, theirs, h.Replica)}
	}
	overruled, err = b.pairLocked(self, h.pairs)
	if err != nil {
		return nil, nil, fmt.Errorf("peer: record of replica %d: %w", h.Replica, err)
	}
	for _, s := range h.roster {
		known := b.records[s.replica].storage
		if _, paired := b.Pairs()[s.replica]; paired || known == (Storage{}) || known == s.storage || s.replica == self {
			continue
		}
		d := dispute{s.replica, known, h.Replica, s.storage}
		if b.disputes == nil {
			b.disputes = make(map[uint64]dispute)
		}
		b.disputes[s.replica] = d
		disputes = append(disputes, d)
	}
	return overruled, disputes, nil
}

// disowned tells whether a greeting says itself that its id belongs to another storage.
func (h *hello) disowned() bool {
	s, paired := h.pairs[h.Replica]
	return paired && s != h.Storage
}

// another tells whether a greeting's news of a replica are of another storage than the one on
// record here.
func (h *hello) another(replica uint64, known Storage) bool {
	return slices.ContainsFunc(h.roster, func(s sighting) bool {
		return s.replica == replica && s.storage != known && known != Storage{}
	})
}

func (h *hello) appendPairs(b []byte) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(len(h.pairs)))
	for _, id := range slices.Sorted(maps.Keys(h.pairs)) {
		s := h.pairs[id]
		b = append(binary.BigEndian.AppendUint64(b, id), s[:]...)
	}
	return b
}

func (h *hello) decodePairs(r *reader) {
	n := int(r.uint16())
	for ; n > 0 && !r.bad; n-- {
		h.pair(r.uint64(), Storage(r.bytes(len(Storage{}))))
	}
}

func (h *hello) pair(replica uint64, storage Storage) {
	if h.pairs == nil {
		h.pairs = make(map[uint64]Storage)
	}
	h.pairs[replica] = storage
}

// tellPairs puts the pairs into a greeting: those of the newest ids, if there are too many.
// b.mu is held.
func (b *Book) tellPairs(h *hello) {
	pairs := b.Pairs()
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(pairs)), func(id uint64) bool { return b.gone[id] })
	for _, id := range ids[max(len(ids)-maxRoster, 0):] {
		h.pair(id, pairs[id])
	}
}

// pairRecord is a pair in the file of a Book.
type pairRecord struct {
	Replica uint64 `json:"replica"`
	Storage string `json:"storage"`
}

func (b *Book) pairRecords() (list []pairRecord) {
	pairs := b.Pairs()
	for _, id := range slices.Sorted(maps.Keys(pairs)) {
		list = append(list, pairRecord{id, pairs[id].String()})
	}
	return list
}

func (b *Book) readPairs(list []pairRecord) error {
	pairs := make(map[uint64]Storage)
	for _, p := range list {
		var s Storage
		if s.UnmarshalText([]byte(p.Storage)) != nil || p.Replica == 0 {
			return fmt.Errorf("%w: %s: pair of replica %d with storage %q", ErrBook, b.path, p.Replica, p.Storage)
		}
		pairs[p.Replica] = s
	}
	b.pairs.Store(&pairs)
	return nil
}
