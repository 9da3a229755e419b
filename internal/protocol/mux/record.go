package mux

import (
	"encoding/binary"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

// A frame of the link is protocol.FrameStreams and then records: a kind, the stream's id, a length and the payload.
// Numbers are uvarints.
const (
	recordOpen  = iota + 1 // from the dialling end; ids grow
	recordPart             // of a frame that goes on in the next record of the stream
	recordLast             // a frame, or its last part
	recordClose            // the sender has closed the stream
	recordAck              // from the accepting end, for each open and close: it shows that the link works
)

const (
	// maxPart bounds a record, so that a long frame delays other streams only briefly.
	maxPart = 64 << 10
	// maxFrame is the length at which a frame of the link takes no further record.
	maxFrame = 256 << 10
)

var errRecord = fmt.Errorf("%w: record of a stream", protocol.ErrMalformed)

type record struct {
	kind    byte
	id      uint64
	payload []byte
}

func appendRecord(b []byte, r record) []byte {
	b = binary.AppendUvarint(append(b, r.kind), r.id)
	return append(binary.AppendUvarint(b, uint64(len(r.payload))), r.payload...)
}

// cutRecord returns the first record of b, which is not empty, and what follows it.
func cutRecord(b []byte) (r record, rest []byte, err error) {
	id, n := binary.Uvarint(b[1:])
	if n <= 0 {
		return r, nil, errRecord
	}
	rest = b[1+n:]
	size, n := binary.Uvarint(rest)
	if n <= 0 || size > uint64(len(rest)-n) {
		return r, nil, errRecord
	}
	rest = rest[n:]
	return record{kind: b[0], id: id, payload: rest[:size:size]}, rest[size:], nil
}
