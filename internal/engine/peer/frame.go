package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// A Kind is the type of a frame. Values from FirstApplicationKind up are reserved for users of this package.
type Kind uint8

const (
	kindHello         Kind = iota + 1 // the dialer's identity, which starts the handshake
	kindWelcome                       // accepts a hello, and carries the acceptor's identity
	kindReject                        // a Rejection
	kindBootQuery                     // asks which boot (process start) of a replica is running; see boot_query.go
	kindBootResponse                  // response to kindBootQuery
	kindStream                        // data on a connection that is used as a two-way Stream
	kindQuery                         // a Query, with which a process looks for a cluster to join
	kindQueryResponse                 // response to kindQuery
	kindKeepalive
	kindAck           // the dialer's request for an acknowledgment, and the response
	kindInstanceHello // starts a Stream between two instances, and accepts it; see instance.go

	// FirstApplicationKind is the lowest kind that a user of this package may send.
	FirstApplicationKind Kind = 16
)

const (
	// MaxPayload bounds the size of one message. The Raft engine sends at most 64 MiB of entries plus one entry at a
	// time.
	MaxPayload = 160 << 20

	// maxHandshakeFrame bounds the frames of the handshake, which unauthenticated clients can send, and control frames.
	maxHandshakeFrame = 64 << 10

	// minBufferGrowth is the first step by which a receive buffer grows toward the payload size. After that, the buffer
	// doubles each time it fills up, so a header alone cannot force a huge allocation.
	minBufferGrowth = 256 << 10

	// maxRetainedBuffer bounds the buffer that a connection keeps for small messages. A larger buffer is dropped as
	// soon as a message of at most this size arrives.
	maxRetainedBuffer = 1 << 20

	// maxCopyLen is the payload size up to which a copy is cheaper than a second system call. writeChunkLen is the
	// number of bytes written under one deadline.
	maxCopyLen    = 16 << 10
	writeChunkLen = 1 << 20

	// A frame header consists of the magic (2 bytes), framing version (1), kind (1), payload length (4), and a CRC-32C
	// of those fields and the payload (4).
	headerLen    = 12
	magic0       = 'q'
	magic1       = 'L'
	frameVersion = 1
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	errBadProtocol = errors.New("peer: not our protocol")
	errTooLong     = errors.New("peer: frame is too long")
	errChecksum    = errors.New("peer: frame is damaged")
)

// writeFrame writes one frame. A short frame is assembled in scratch and sent with a single Write.
func writeFrame(w io.Writer, kind Kind, payload []byte, scratch *[]byte) error {
	if len(payload) > MaxPayload {
		return fmt.Errorf("%w: %d bytes", errTooLong, len(payload))
	}
	var header [headerLen]byte
	header[0], header[1], header[2], header[3] = magic0, magic1, frameVersion, byte(kind)
	binary.BigEndian.PutUint32(header[4:], uint32(len(payload)))
	binary.BigEndian.PutUint32(header[8:], checksum(&header, payload))
	if len(payload) > maxCopyLen {
		if _, err := w.Write(header[:]); err != nil {
			return err
		}
		_, err := w.Write(payload)
		return err
	}
	*scratch = append(append((*scratch)[:0], header[:]...), payload...)
	_, err := w.Write(*scratch)
	return err
}

func checksum(header *[headerLen]byte, payload []byte) uint32 {
	return crc32.Update(crc32.Checksum(header[:8], castagnoli), castagnoli, payload)
}

// readFrame reads one frame of at most limit bytes into buf, which grows as the
// bytes arrive. The payload is valid until the next call with the same buf.
func readFrame(r io.Reader, limit int, buf *[]byte) (Kind, []byte, error) {
	return readFrameFunc(r, func(Kind) int { return limit }, buf)
}

// readFrameFunc is like readFrame, with a limit for each kind.
func readFrameFunc(r io.Reader, limitOf func(Kind) int, buf *[]byte) (Kind, []byte, error) {
	var header [headerLen]byte
	if n, err := io.ReadFull(r, header[:]); isTLS(header[:n]) {
		return 0, nil, TLSOnlyThere
	} else if err != nil {
		return 0, nil, err
	}
	if header[0] != magic0 || header[1] != magic1 || header[2] != frameVersion {
		return 0, nil, errBadProtocol
	}
	size := binary.BigEndian.Uint32(header[4:])
	if limit := limitOf(Kind(header[3])); uint64(size) > uint64(limit) {
		return 0, nil, fmt.Errorf("%w: %d bytes, and the limit is %d", errTooLong, size, limit)
	}
	payload, err := readPayload(r, int(size), buf)
	if err != nil {
		return 0, nil, err
	}
	if binary.BigEndian.Uint32(header[8:]) != checksum(&header, payload) {
		return 0, nil, errChecksum
	}
	return Kind(header[3]), payload, nil
}

// The types of TLS records with which a connection can begin. No frame begins with either.
const (
	tlsRecordAlert     = 21
	tlsRecordHandshake = 22
)

// isTLS reports whether b starts a TLS handshake or alert record. An alert is shorter than a frame header.
func isTLS(b []byte) bool {
	return len(b) > 1 && (b[0] == tlsRecordAlert || b[0] == tlsRecordHandshake) && b[1] == 3
}

// readPayload reads size bytes into buf. It grows buf in steps as the bytes arrive: see minBufferGrowth.
func readPayload(r io.Reader, size int, buf *[]byte) ([]byte, error) {
	if cap(*buf) > maxRetainedBuffer && size <= maxRetainedBuffer {
		*buf = nil
	}
	b := (*buf)[:0]
	for len(b) < size {
		step := min(size-len(b), max(minBufferGrowth, len(b)))
		if spare := cap(b) - len(b); spare >= step || spare >= minBufferGrowth {
			step = min(spare, size-len(b))
		} else {
			grown := make([]byte, len(b), len(b)+step)
			copy(grown, b)
			b = grown
		}
		n, err := io.ReadFull(r, b[len(b):len(b)+step])
		b = b[:len(b)+n]
		if err != nil {
			return nil, err
		}
	}
	*buf = b
	return b, nil
}
