package peer

import (
	"cmp"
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
)

// A Book is what a replica has on record of the others. It lives in a file and
// is written there before a connection that changed it carries any message: a
// vote or an acknowledgement is only ever counted from a storage on record.
type Book struct {
	path string

	mu      sync.Mutex
	records map[uint64]record
	gone    map[uint64]bool // replicas that were removed, which have no record
	changed chan struct{}   // closed, and made anew, when it names another replica or address

	disputes map[uint64]dispute
	pairs    atomic.Pointer[map[uint64]Storage] // changed with mu held; see pair.go
	lineages map[uint64]Lineage                 // in the last greeting of each, since this process began
}

// record is what is known of one replica.
type record struct {
	storage     Storage // zero while only its address is known
	epoch       uint64  // the highest seen; 0 when known by hearsay only
	incarnation uint64  // seen with that epoch
	told        rumours // what others have seen of it since
	said
}

// ErrBook is returned when the file of a Book cannot be read or is damaged.
var ErrBook = errors.New("peer: record of the peers is damaged")

// ErrFull is returned when there is no room for one more replica.
var ErrFull = fmt.Errorf("peer: %d replicas are recorded already", maxRoster)

// bookFile is the format of the file.
type bookFile struct {
	Format  int          `json:"format"`
	Peers   []peerRecord `json:"peers"`
	Removed []uint64     `json:"removed,omitempty"`
	Pairs   []pairRecord `json:"pairs,omitempty"`
}

type peerRecord struct {
	Replica     uint64 `json:"replica"`
	Storage     string `json:"storage"`
	Epoch       uint64 `json:"epoch"`
	Incarnation uint64 `json:"life"`
	Address     string `json:"address,omitempty"`
	Zone        string `json:"zone,omitempty"`
	NoVote      bool   `json:"no_vote,omitempty"`
	Said        uint64 `json:"said,omitempty"` // in which incarnation it said so
	At          int64  `json:"at,omitempty"`   // and when another said it of it

	Told []Start `json:"told,omitempty"`
}

const bookFormat = 1

// CreateBook starts an empty record at path.
func CreateBook(path string) (*Book, error) {
	b := newBook(path)
	return b, b.save(b.records, b.gone)
}

func newBook(path string) *Book {
	return &Book{path: path, records: make(map[uint64]record), gone: make(map[uint64]bool), changed: make(chan struct{}),
		lineages: make(map[uint64]Lineage)}
}

// OpenBook reads the record at path. A file that is not there is an error: it
// would mean to trust everybody anew.
func OpenBook(path string) (*Book, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBook, err)
	}
	var file bookFile
	if err := json.Unmarshal(raw, &file); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrBook, path, err)
	}
	if file.Format != bookFormat {
		return nil, fmt.Errorf("%w: %s: format %d, this version knows %d", ErrBook, path, file.Format, bookFormat)
	}
	b := newBook(path)
	for _, id := range file.Removed {
		b.gone[id] = true
	}
	for _, p := range file.Peers {
		r := record{epoch: p.Epoch, incarnation: p.Incarnation, said: said{epoch: p.Said, at: p.At, address: p.Address, zone: p.Zone, noVote: p.NoVote}}
		if r.storage.UnmarshalText([]byte(p.Storage)) != nil || p.Replica == 0 {
			return nil, fmt.Errorf("%w: %s: replica %d, storage %q", ErrBook, path, p.Replica, p.Storage)
		}
		copy(r.told[:], p.Told)
		b.records[p.Replica] = r
	}
	if err := b.readPairs(file.Pairs); err != nil {
		return nil, err
	}
	return b, nil
}

// Address returns where replica said that it is dialled, or where it was said to be
// when it was added, or "".
func (b *Book) Address(replica uint64) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.records[replica].address
}

// Addresses returns all replicas that are on record, and where each said that it is
// dialled, or "".
func (b *Book) Addresses() map[uint64]string {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := make(map[uint64]string, len(b.records))
	for id, r := range b.records {
		all[id] = r.address
	}
	return all
}

// Zone returns the zone that replica said that it is in, or "".
func (b *Book) Zone(replica uint64) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.records[replica].zone
}

// WantsVote tells whether replica is not known to want none.
func (b *Book) WantsVote(replica uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.records[replica].noVote
}

// storage returns the storage that is known for replica, or zero.
func (b *Book) storage(replica uint64) Storage {
	b.mu.Lock()
	defer b.mu.Unlock()
	return cmp.Or(b.Pairs()[replica], b.records[replica].storage)
}

// Heard tells whether replica has ever spoken for itself, to this one or to another.
func (b *Book) Heard(replica uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := b.records[replica]
	return r.epoch != 0 || r.said.epoch != 0
}

// among returns those that have a record, and those of replicas that were not removed.
func (b *Book) among(replicas []uint64) []uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := slices.AppendSeq(slices.Clone(replicas), maps.Keys(b.records))
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(id uint64) bool { return b.gone[id] })
}

// Removed tells whether replica was removed from the cluster.
func (b *Book) Removed(replica uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.gone[replica]
}

// Unused returns an id above all that are known here, and above those given. Ids of 2^32 and more do not count.
func (b *Book) Unused(others ...uint64) uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	used := slices.AppendSeq(slices.AppendSeq(slices.AppendSeq(others, maps.Keys(b.records)), maps.Keys(b.gone)), maps.Keys(b.Pairs()))
	return 1 + slices.Max(append(slices.DeleteFunc(used, func(id uint64) bool { return id > math.MaxUint32 }), 0))
}

// Introduce notes where a replica is that was just added: above what was said of it
// before, by whatever clock, and below what it said itself. The error is ErrFull if there
// is no room for one more.
func (b *Book) Introduce(replica uint64, address string, at time.Time) error {
	return b.place(replica, address, at, false)
}

// Relocate notes where a replica is that nobody finds where it said that it is: above what
// it said itself until now, in its latest incarnation, and below what it says from now on.
func (b *Book) Relocate(replica uint64, address string, at time.Time) error {
	return b.place(replica, address, at, true)
}

func (b *Book) place(replica uint64, address string, at time.Time, above bool) error {
	full := false
	err := b.update(func(records map[uint64]record, gone map[uint64]bool) {
		r, known := records[replica]
		full = !known && !gone[replica] && len(records) >= maxRoster
		if full || gone[replica] || r.said.epoch > 0 && !above || r.address == address {
			return
		}
		r.said.at, r.said.address = max(at.UnixMilli(), r.at+1), address
		records[replica] = r
	})
	if full {
		return ErrFull
	}
	return err
}

// Remove notes that replicas were removed: nobody under their ids is talked to again.
func (b *Book) Remove(replicas ...uint64) error {
	return b.update(func(records map[uint64]record, gone map[uint64]bool) {
		for _, id := range replicas {
			gone[id] = true
			delete(records, id)
			delete(b.disputes, id)
		}
	})
}

// update makes a change durable before it counts.
func (b *Book) update(change func(records map[uint64]record, gone map[uint64]bool)) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.updateLocked(change)
}

func (b *Book) updateLocked(change func(records map[uint64]record, gone map[uint64]bool)) error {
	records, gone := maps.Clone(b.records), maps.Clone(b.gone)
	change(records, gone)
	if maps.Equal(records, b.records) && maps.Equal(gone, b.gone) {
		return nil
	}
	if err := b.save(records, gone); err != nil {
		return err
	}
	sameAddress := func(a, b record) bool { return a.address == b.address }
	if !maps.EqualFunc(records, b.records, sameAddress) {
		close(b.changed)
		b.changed = make(chan struct{})
	}
	b.records, b.gone = records, gone
	return nil
}

// change is closed when the book names another replica, or another address, than now.
func (b *Book) change() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.changed
}

// admit compares a greeting with the record and keeps what it adds; it returns with whom
// all talk ends by what it tells, who was removed and who has to greet once more as
// another start of it was seen; and where those are who have another storage than the log
// names for their id. The error is a *Refusal when the other must not
// be talked to, and another one when what was learned could not be made durable.
func (b *Book) admit(self uint64, h *hello) (ended []uint64, overruled map[uint64]string, disputes []dispute, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.judge(self, h); err != nil {
		return nil, nil, nil, err
	}
	overruled, disputes, err = b.hearPairs(self, h)
	if err != nil {
		return nil, nil, nil, err
	}
	var removed, doubted []uint64
	for _, id := range h.gone {
		if id != self && id != h.Replica && !b.gone[id] {
			removed = append(removed, id)
		}
	}
	err = b.updateLocked(func(records map[uint64]record, gone map[uint64]bool) {
		for _, id := range removed {
			gone[id] = true
			delete(records, id)
		}
		if r := records[h.Replica]; r.epoch != 0 && r.start() != h.start() {
			doubted = append(doubted, h.Replica) // its former incarnation, which may be another process
		}
		records[h.Replica] = record{storage: h.Storage, epoch: h.Epoch, incarnation: h.Incarnation,
			said: h.says(records[h.Replica].said)}
		doubted = append(doubted, b.hears(records, gone, self, h)...)
	})
	if err != nil { // what was overruled is on disk all the same
		return nil, overruled, nil, fmt.Errorf("peer: record of replica %d: %w", h.Replica, err)
	}
	b.lineages[h.Replica] = h.lineage()
	return append(removed, doubted...), overruled, disputes, nil
}

// says is what a replica says of itself, in place of what was known. What another said of it
// in the same incarnation (Relocate) is overruled, here and wherever it was told.
func (h *hello) says(known said) said {
	now := said{epoch: h.Epoch, at: known.at, address: h.Address, zone: h.Zone, noVote: h.NoVote}
	switch {
	case known.epoch != h.Epoch:
		now.at = 0
	case known.at > 0 && known != now:
		now.at++
	}
	return now
}

// hears keeps what a greeting tells of others, and returns of whom another start was seen.
func (b *Book) hears(records map[uint64]record, gone map[uint64]bool, self uint64, h *hello) (doubted []uint64) {
	welcome := func(id uint64) bool {
		_, known := records[id]
		return id != 0 && id != self && id != h.Replica && !gone[id] && (known || len(records) < maxRoster)
	}
	for _, s := range h.roster {
		if !welcome(s.replica) {
			continue
		}
		r, other := records[s.replica], false
		if r.storage == (Storage{}) {
			r.storage = s.storage
		}
		if r.storage == s.storage {
			r, other = r.hears(s.start, b.lineages[s.replica])
		}
		records[s.replica] = r
		if other {
			doubted = append(doubted, s.replica)
		}
	}
	for _, n := range h.news {
		if r := records[n.replica]; welcome(n.replica) && n.said.newer(r.said) && !h.another(n.replica, r.storage) {
			r.said = n.said
			records[n.replica] = r
		}
	}
	return doubted
}

// again judges a greeting once more: others may have told something since it was admitted.
func (b *Book) again(self uint64, h *hello) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.judge(self, h)
}

// judge wants b.mu held.
func (b *Book) judge(self uint64, h *hello) error {
	known, ok := b.records[h.Replica]
	pair, paired := b.Pairs()[h.Replica]
	switch {
	case b.gone[h.Replica]:
		return &Refusal{Code: CodeRemoved, By: self, Text: fmt.Sprintf("replica %d was removed from the cluster", h.Replica)}
	case paired && pair != h.Storage:
		return &Refusal{Code: CodeWiped, By: self, Text: fmt.Sprintf(
			"replica %d comes with storage %s, but by the log this id belongs to storage %s", h.Replica, h.Storage, pair)}
	case h.disowned(): // on record, it would stand in the way of the storage that the log names
		return &Refusal{Code: CodeWiped, By: self, Text: fmt.Sprintf(
			"replica %d comes with storage %s, and says itself that by the log this id belongs to storage %s", h.Replica, h.Storage, h.pairs[h.Replica])}
	case !ok && len(b.records) >= maxRoster:
		return &Refusal{Code: CodeReplica, By: self, Text: fmt.Sprintf("%d replicas are recorded already", maxRoster)}
	case !ok, known.storage == Storage{}:
		return nil
	case known.storage != h.Storage:
		return &Refusal{Code: CodeWiped, By: self, Text: fmt.Sprintf(
			"replica %d comes with storage %s, but was seen with storage %s before", h.Replica, h.Storage, known.storage)}
	}
	return known.judge(self, h)
}

// tell puts all that is known of others into a greeting, as far as there is room: the
// newest ids first, of which others may not have heard. heard tells how long ago a
// replica was heard.
func (b *Book) tell(h *hello, heard func(replica uint64) time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	size := 0
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(b.records))) {
		r := b.records[id]
		if r.storage != (Storage{}) {
			h.roster = append(h.roster, sighting{replica: id, storage: r.storage, start: r.tells()})
		}
		n := news{replica: id, heard: heard(id), said: r.said}
		if size += len(n.append(nil)); size <= maxNews {
			h.news = append(h.news, n)
		}
	}
	gone := slices.Sorted(maps.Keys(b.gone))
	h.gone = gone[max(len(gone)-maxGone, 0):]
	b.tellPairs(h)
}

func (b *Book) save(records map[uint64]record, gone map[uint64]bool) error {
	file := bookFile{Format: bookFormat, Peers: []peerRecord{}, Removed: slices.Sorted(maps.Keys(gone)), Pairs: b.pairRecords()}
	for _, id := range slices.Sorted(maps.Keys(records)) {
		r := records[id]
		file.Peers = append(file.Peers, peerRecord{Replica: id, Storage: r.storage.String(), Epoch: r.epoch, Incarnation: r.incarnation,
			Address: r.address, Zone: r.zone, NoVote: r.noVote, Said: r.said.epoch, At: r.at, Told: slices.DeleteFunc(slices.Clone(r.told[:]), func(s Start) bool { return s.Epoch == 0 })})
	}
	raw, err := json.MarshalIndent(file, "", "  ")
	if err != nil {
		return err
	}
	return ReplaceFile(b.path, append(raw, '\n'))
}
