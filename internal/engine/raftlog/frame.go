package raftlog

import (
	"encoding/binary"
	"hash/crc32"
)

// A frame is a header and a payload, padded to a multiple of frameAlign. The header is:
//
//	length   uint32  length of the payload
//	sum      uint32  CRC-32C of the salt, length, sequence and payload
//	sequence uint64  sequence number of the previous frame plus one
const (
	frameHeaderLen = 16
	frameAlign     = 8
	maxPayload     = 1 << 30
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A frameSalt is a random value that is mixed into the checksum of every frame. All segments of a log share it. Clients
// do not know it, so the data that they store cannot imitate a frame.
type frameSalt uint64

func (s frameSalt) checksum(length uint32, sequence uint64, payload []byte) uint32 {
	var b [20]byte
	binary.LittleEndian.PutUint64(b[:], uint64(s))
	binary.LittleEndian.PutUint32(b[8:], length)
	binary.LittleEndian.PutUint64(b[12:], sequence)
	return crc32.Update(crc32.Checksum(b[:], castagnoli), castagnoli, payload)
}

// encodeFrame turns b into a frame. b must hold frameHeaderLen reserved bytes followed by the payload.
func (s frameSalt) encodeFrame(b []byte, sequence uint64) []byte {
	payload := b[frameHeaderLen:]
	length := uint32(len(payload))
	binary.LittleEndian.PutUint32(b, length)
	binary.LittleEndian.PutUint32(b[4:], s.checksum(length, sequence, payload))
	binary.LittleEndian.PutUint64(b[8:], sequence)
	return append(b, make([]byte, padding(len(b)))...)
}

// padding returns the number of bytes that round n up to a multiple of frameAlign.
func padding(n int) int { return -n & (frameAlign - 1) }

// decodeFrame returns the payload and total size of the frame at the start of b. ok is false unless the frame is intact
// and has the given sequence number.
func (s frameSalt) decodeFrame(b []byte, sequence uint64) (payload []byte, size int, ok bool) {
	if len(b) < frameHeaderLen || binary.LittleEndian.Uint64(b[8:]) != sequence {
		return nil, 0, false
	}
	length := binary.LittleEndian.Uint32(b)
	if length > maxPayload {
		return nil, 0, false
	}
	end := frameHeaderLen + int(length)
	size = end + padding(end)
	if size > len(b) {
		return nil, 0, false
	}
	payload = b[frameHeaderLen:end]
	return payload, size, s.checksum(length, sequence, payload) == binary.LittleEndian.Uint32(b[4:])
}

// findLaterFrame scans b, past its start, for a valid frame with a sequence number above the given one, and returns its
// offset.
func (s frameSalt) findLaterFrame(b []byte, sequence uint64) (at int, found bool) {
	for at = frameAlign; at+frameHeaderLen <= len(b); at += frameAlign {
		ahead := binary.LittleEndian.Uint64(b[at+8:]) - sequence
		// Skip a number that is not later, or is so far ahead that the frames in between cannot fit before this offset.
		// An earlier number wraps around to a huge value.
		if ahead == 0 || ahead > uint64(at/frameHeaderLen) {
			continue
		}
		if _, _, ok := s.decodeFrame(b[at:], sequence+ahead); ok {
			return at, true
		}
	}
	return 0, false
}

// isTruncatedFrame reports whether b could be a proper prefix of a frame with the given sequence number.
func isTruncatedFrame(b []byte, sequence uint64) bool {
	if len(b) < frameHeaderLen {
		return true
	}
	end := frameHeaderLen + int64(binary.LittleEndian.Uint32(b))
	return binary.LittleEndian.Uint64(b[8:]) == sequence && roundUp(end, frameAlign) > int64(len(b))
}
