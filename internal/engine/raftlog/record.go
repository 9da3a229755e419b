package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// A record is one atomic write to a segment (a file of the write-ahead log). It is either an update or a checkpoint of
// the complete state, with which each segment starts. It is encoded as:
//
//	version   byte
//	kind      byte       update or checkpoint
//	changes   uvarint    number of changes that follow, at most one per Raft group
//
// A change is encoded as:
//
//	shard     uvarint          ID of the Raft group
//	replica   uvarint          ID of the local replica in that group
//	fields    uvarint          bit set of the fields that follow, in this order
//	bootstrap bytes            raftpb.Bootstrap
//	state     3 uvarint        term, vote, commit
//	snapshot  uvarint, bytes   index, raftpb.Snapshot
//	logRange  2 uvarint        new first and last index of the Raft log
//	entryRuns uvarint          number of runs of consecutive entries that follow
//
// A bytes field is prefixed with its length as a uvarint. A run is encoded as:
//
//	first     uvarint   index of the first entry
//	count     uvarint
//	entries             each: length uint32, CRC-32C uint32, raftpb.Entry
//
// The entries of an update are appended to the group's Raft log, and replace any entries from their first index on.
// The entries of a checkpoint are not new to the Raft log: they are copies from an older segment.
//
// To add a field to the change struct, give it the next bit and encode it last. Increase the version only if older
// releases would misread the new format.
const recordVersion = 1

const (
	kindUpdate     = 1
	kindCheckpoint = 2 // covers all Raft groups; the state of a group that it omits is deleted
)

// The bits of change.fields.
const (
	fieldDiscard = 1 << iota // discard the group's previous state
	fieldBootstrap
	fieldState
	fieldSnapshot
	fieldLogRange
	fieldEntryRuns
	allFields = 1<<iota - 1
)

// maxEntries bounds the length of a Raft log, so that a corrupt number on disk cannot cause an unbounded allocation.
const maxEntries = 1 << 24

// maxChangeUvarints is the maximum number of uvarints in an encoded change, not counting its runs.
const maxChangeUvarints = 12

// entryHeaderLen is the size of the length and checksum that precede an entry.
const entryHeaderLen = 8

var (
	errMalformed    = errors.New("malformed record")
	errNewerVersion = errors.New("written by a newer version")
)

// A change is the part of a record that concerns the local replica of one Raft group.
type change struct {
	id        raftio.NodeInfo
	fields    uint64
	bootstrap []byte
	state     raftpb.State
	snapshot  snapshot
	logRange  indexRange
	entryRuns []entryRun
}

// A snapshot holds the metadata of a Raft snapshot, not its data. It is kept encoded because the Raft engine modifies
// the values that it is given.
type snapshot struct {
	index uint64
	raw   []byte
}

// An indexRange is the inclusive index range of a Raft log. For an empty log, last is first-1.
type indexRange struct{ first, last uint64 }

// An entryRun is a sequence of consecutive entries. Only one of entries, raw and spans is set.
type entryRun struct {
	first   uint64
	entries []raftpb.Entry // for encoding: new entries from the Raft engine
	raw     [][]byte       // for encoding: entries relocated from an older segment
	spans   []span         // after decoding: positions of the entries
}

// A span is the position and checksum of an entry within a record's payload.
type span struct{ offset, length, sum uint32 }

func appendRecord(b []byte, kind byte, changes []change) []byte {
	b = append(b, recordVersion, kind)
	b = binary.AppendUvarint(b, uint64(len(changes)))
	for i := range changes {
		b = changes[i].append(b)
	}
	return b
}

// recordSize returns an upper bound on the encoded size of changes, so that the buffer need not grow and large entries
// are copied only once.
func recordSize(changes []change) int {
	size := 2 + binary.MaxVarintLen64
	for i := range changes {
		c := &changes[i]
		size += maxChangeUvarints*binary.MaxVarintLen64 + len(c.bootstrap) + len(c.snapshot.raw)
		for _, r := range c.entryRuns {
			size += 2 * binary.MaxVarintLen64
			for k := range r.entries {
				size += entryHeaderLen + r.entries[k].Size()
			}
			for _, raw := range r.raw {
				size += entryHeaderLen + len(raw)
			}
		}
	}
	return size
}

func (c *change) append(b []byte) []byte {
	b = appendUvarints(b, c.id.ShardID, c.id.ReplicaID, c.fields)
	if c.fields&fieldBootstrap != 0 {
		b = appendBytes(b, c.bootstrap)
	}
	if c.fields&fieldState != 0 {
		b = appendUvarints(b, c.state.Term, c.state.Vote, c.state.Commit)
	}
	if c.fields&fieldSnapshot != 0 {
		b = appendBytes(appendUvarints(b, c.snapshot.index), c.snapshot.raw)
	}
	if c.fields&fieldLogRange != 0 {
		b = appendUvarints(b, c.logRange.first, c.logRange.last)
	}
	if c.fields&fieldEntryRuns != 0 {
		b = appendUvarints(b, uint64(len(c.entryRuns)))
		for i := range c.entryRuns {
			b = c.entryRuns[i].append(b)
		}
	}
	return b
}

func (r *entryRun) append(b []byte) []byte {
	b = appendUvarints(b, r.first, uint64(len(r.entries)+len(r.raw)))
	for i := range r.entries {
		size := r.entries[i].Size()
		at := len(b) + entryHeaderLen
		b = slices.Grow(b, entryHeaderLen+size)[:at+size]
		n, _ := r.entries[i].MarshalTo(b[at:]) // never fails
		b = b[:at+n]
		putEntryHeader(b[at-entryHeaderLen:], b[at:])
	}
	for _, raw := range r.raw {
		at := len(b)
		b = append(slices.Grow(b, entryHeaderLen+len(raw))[:at+entryHeaderLen], raw...)
		putEntryHeader(b[at:], raw)
	}
	return b
}

func putEntryHeader(b, entry []byte) {
	binary.LittleEndian.PutUint32(b, uint32(len(entry)))
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(entry, castagnoli))
}

func appendUvarints(b []byte, numbers ...uint64) []byte {
	for _, v := range numbers {
		b = binary.AppendUvarint(b, v)
	}
	return b
}

func appendBytes(b, data []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(data))), data...)
}

// decodeRecord decodes a record. The result shares no memory with b.
func decodeRecord(b []byte) (kind byte, changes []change, err error) {
	if len(b) > 0 && b[0] > recordVersion {
		return 0, nil, fmt.Errorf("%w: version %d", errNewerVersion, b[0])
	}
	if len(b) < 2 || b[0] != recordVersion || b[1] != kindUpdate && b[1] != kindCheckpoint {
		return 0, nil, errMalformed
	}
	r := reader{b: b, offset: 2}
	n := r.count(3) // a change takes at least three bytes
	changes = make([]change, n)
	for i := range changes {
		r.change(&changes[i])
	}
	if r.failed || r.offset != len(b) {
		return 0, nil, errMalformed
	}
	return b[1], changes, nil
}

// A reader decodes a payload. After the first failure it returns zero values.
type reader struct {
	b      []byte
	offset int
	failed bool
}

func (r *reader) uvarint() uint64 {
	if r.failed {
		return 0
	}
	v, n := binary.Uvarint(r.b[r.offset:])
	if n <= 0 {
		r.failed = true
		return 0
	}
	r.offset += n
	return v
}

// count reads the length of a list whose elements take at least size bytes each. It fails if they cannot fit in the
// remaining input, which bounds allocations.
func (r *reader) count(size int) int {
	n := r.uvarint()
	if n > uint64((len(r.b)-r.offset)/size) {
		r.failed = true
		return 0
	}
	return int(n)
}

func (r *reader) bytes() []byte {
	n := r.count(1)
	r.offset += n
	return slices.Clone(r.b[r.offset-n : r.offset])
}

func (r *reader) change(c *change) {
	c.id = raftio.NodeInfo{ShardID: r.uvarint(), ReplicaID: r.uvarint()}
	c.fields = r.uvarint()
	if c.fields&^allFields != 0 {
		r.failed = true
	}
	if c.fields&fieldBootstrap != 0 {
		c.bootstrap = r.bytes()
	}
	if c.fields&fieldState != 0 {
		c.state = raftpb.State{Term: r.uvarint(), Vote: r.uvarint(), Commit: r.uvarint()}
	}
	if c.fields&fieldSnapshot != 0 {
		c.snapshot = snapshot{index: r.uvarint(), raw: r.bytes()}
	}
	if c.fields&fieldLogRange != 0 {
		c.logRange = indexRange{first: r.uvarint(), last: r.uvarint()}
		if e := c.logRange; e.first == 0 || e.last == math.MaxUint64 || e.first > e.last+1 || e.last+1-e.first > maxEntries {
			r.failed = true
		}
	}
	if c.fields&fieldEntryRuns != 0 {
		c.entryRuns = make([]entryRun, r.count(2)) // a run takes at least two bytes
		for i := range c.entryRuns {
			r.run(&c.entryRuns[i])
		}
	}
}

func (r *reader) run(run *entryRun) {
	run.first = r.uvarint()
	n := r.count(entryHeaderLen)
	if run.first == 0 || run.first > math.MaxUint64-uint64(n) || n > maxEntries {
		r.failed = true
		return
	}
	run.spans = make([]span, n)
	for i := range run.spans {
		if r.failed || len(r.b)-r.offset < entryHeaderLen {
			r.failed = true
			return
		}
		length, sum := binary.LittleEndian.Uint32(r.b[r.offset:]), binary.LittleEndian.Uint32(r.b[r.offset+4:])
		r.offset += entryHeaderLen
		if uint64(length) > uint64(len(r.b)-r.offset) {
			r.failed = true
			return
		}
		run.spans[i] = span{offset: uint32(r.offset), length: length, sum: sum}
		r.offset += int(length)
	}
}
