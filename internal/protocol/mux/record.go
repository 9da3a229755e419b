package mux

import (
	"encoding/binary"
	"fmt"

	"github.com/quorumlock/quorumlock/internal/protocol"
)

// Record kinds. A frame on the link consists of the byte protocol.FrameStreams followed by records. Each record has a
// kind byte, the stream ID and the payload length as uvarints, and the payload. The data records of a stream carry its
// messages, each of which is the argument of one Stream.Send.
const (
	recordOpen          = iota + 1 // opens a stream; sent by the dialing end, with increasing IDs
	recordFragment                 // a fragment of a message, continued in the stream's next record
	recordFinalFragment            // a whole message, or its last fragment
	recordClose                    // the sender has closed the stream
	recordAck                      // sent by the accepting end for each open and close, to show that the link works
	recordDeferrable               // a whole message that may be held back, as may its reply; only to an accepting end of protocol revision 1
)

const (
	// maxFragmentSize limits the payload of a record, so that a long message delays other streams only briefly.
	maxFragmentSize = 64 << 10
	// maxFrameSize is the size at which a frame on the link is full and takes no more records.
	maxFrameSize = 256 << 10
)

var errBadRecord = fmt.Errorf("%w: invalid record in a multiplexed frame", protocol.ErrMalformed)

type record struct {
	kind    byte
	id      uint64
	payload []byte
}

// approxSize estimates the encoded size of r, assuming a header of four bytes.
func (r record) approxSize() int { return len(r.payload) + 4 }

func appendRecord(b []byte, r record) []byte {
	b = binary.AppendUvarint(append(b, r.kind), r.id)
	return append(binary.AppendUvarint(b, uint64(len(r.payload))), r.payload...)
}

// cutRecord decodes the first record of b and returns the remaining bytes. b must not be empty.
func cutRecord(b []byte) (r record, rest []byte, err error) {
	id, n := binary.Uvarint(b[1:])
	if n <= 0 {
		return r, nil, errBadRecord
	}
	rest = b[1+n:]
	size, n := binary.Uvarint(rest)
	if n <= 0 || size > uint64(len(rest)-n) {
		return r, nil, errBadRecord
	}
	rest = rest[n:]
	return record{kind: b[0], id: id, payload: rest[:size:size]}, rest[size:], nil
}
