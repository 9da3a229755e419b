package replica

import (
	"cmp"
	"encoding/binary"
	"errors"
	"math"

	"github.com/lni/dragonboat/v4/raftpb"
)

// This file implements a compact wire encoding for batches of Raft messages. Dragonboat's encoding spends 50 bytes on a
// heartbeat and 47 on each batch, mostly on zeros, which saturates a slow network when there are many groups. The
// compact encoding omits zero fields and the fields that the connection implies: sender, receiver and cluster.
//
// A batch is a sequence of messages, and all numbers are uvarints. A message consists of its type, a bit mask, and the
// compactFields whose bits are set. If hasEntries is set, the number of entries follows, and then each entry as a
// length and dragonboat's encoding.

const (
	compactFieldCount = 7

	hasEntries = 1 << compactFieldCount
	isReject   = hasEntries << 1
)

var errCompactBatch = errors.New("malformed compact batch")

// compactFields returns the numeric fields of a message, in the order of their bits.
func compactFields(m *raftpb.Message) [compactFieldCount]*uint64 {
	return [...]*uint64{&m.ShardID, &m.Term, &m.LogTerm, &m.LogIndex, &m.Commit, &m.Hint, &m.HintHigh}
}

// marshalCompact encodes messages into b and returns the number of bytes written. b must be at least as long as the
// SizeUpperLimit of their batch.
func marshalCompact(b []byte, messages []raftpb.Message) (int, error) {
	n := 0
	put := func(v uint64) { n += binary.PutUvarint(b[n:], v) }
	for i := range messages {
		m := &messages[i]
		put(uint64(m.Type))
		put(compactMask(m))
		for _, field := range compactFields(m) {
			if *field != 0 {
				put(*field)
			}
		}
		if len(m.Entries) > 0 {
			put(uint64(len(m.Entries)))
		}
		for j := range m.Entries {
			put(uint64(m.Entries[j].Size()))
			size, err := m.Entries[j].MarshalTo(b[n:])
			if err != nil {
				return 0, err
			}
			n += size
		}
	}
	return n, nil
}

func compactMask(m *raftpb.Message) (mask uint64) {
	for bit, field := range compactFields(m) {
		if *field != 0 {
			mask |= 1 << bit
		}
	}
	if len(m.Entries) > 0 {
		mask |= hasEntries
	}
	if m.Reject {
		mask |= isReject
	}
	return mask
}

// unmarshalCompact decodes a compact batch sent between the given replicas. The messages do not alias b.
func unmarshalCompact(b []byte, from, to uint64) ([]raftpb.Message, error) {
	var messages []raftpb.Message
	r := compactReader{b: b}
	for len(r.b) > 0 && r.err == nil {
		messages = append(messages, raftpb.Message{From: from, To: to})
		r.message(&messages[len(messages)-1])
	}
	return messages, r.err
}

// A compactReader decodes a compact batch. After the first error, all reads return zero.
type compactReader struct {
	b   []byte
	err error
}

// uvarint reads a number, and fails if it exceeds limit.
func (r *compactReader) uvarint(limit uint64) uint64 {
	v, n := binary.Uvarint(r.b)
	if r.err != nil || n <= 0 || v > limit {
		r.err = cmp.Or(r.err, errCompactBatch)
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *compactReader) message(m *raftpb.Message) {
	m.Type = raftpb.MessageType(r.uvarint(math.MaxInt32))
	mask := r.uvarint(isReject<<1 - 1)
	m.Reject = mask&isReject != 0
	for bit, field := range compactFields(m) {
		if mask&(1<<bit) != 0 {
			*field = r.uvarint(math.MaxUint64)
		}
	}
	if mask&hasEntries == 0 {
		return
	}
	for count := r.uvarint(math.MaxUint64); count > 0 && r.err == nil; count-- {
		size := r.uvarint(math.MaxUint64)
		if r.err != nil || size > uint64(len(r.b)) {
			r.err = errCompactBatch
			return
		}
		m.Entries = append(m.Entries, raftpb.Entry{})
		r.err = m.Entries[len(m.Entries)-1].Unmarshal(r.b[:size])
		r.b = r.b[size:]
	}
}
