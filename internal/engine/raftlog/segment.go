package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"regexp"
	"strconv"
	"sync/atomic"

	"github.com/lni/vfs"
)

// The log consists of segment files. Each holds a header followed by frames (checksummed records), the first of which
// is a checkpoint of the complete state. The header is:
//
//	magic   8 bytes  its last byte is the format version
//	salt    uint64   checksum salt of the log; see frameSalt
//	number  uint64   number of this segment
//	first   uint64   sequence number of its first frame
//	oldest  uint64   number of the oldest segment that is still needed
//	sum     uint32   CRC-32C of the fields above
//	unused  uint32
const (
	segmentHeaderLen = 48
	segmentMagic     = "qlraftl\x01"
	// bufferedMagic marks the segments of a buffered log. Their layout is the same, but an older release must reject
	// them: it would not notice that the log has lost its end.
	bufferedMagic = "qlraftl\x02"
)

// File names in the log directory.
const (
	tempName  = "new"   // a new segment, until its header and checkpoint are durable
	spareName = "spare" // prefix of a retired segment file that is kept for reuse
)

var (
	segmentPattern = regexp.MustCompile(`^(\d{10})\.log$`)
	sparePattern   = regexp.MustCompile(`^` + spareName + `\d{10}$`)
)

func segmentFileName(number uint32) string { return fmt.Sprintf("%010d.log", number) }

// parseSegmentNumber returns the number in a segment's file name, or 0 for any other name.
func parseSegmentNumber(name string) uint32 {
	m := segmentPattern.FindStringSubmatch(name)
	if m == nil {
		return 0
	}
	number, _ := strconv.ParseUint(m[1], 10, 32) // segment numbers start at 1
	return uint32(number)
}

// maxSegmentEnd bounds the size of a segment, because an entry's location has a 32-bit offset.
const maxSegmentEnd = math.MaxUint32

var errDamaged = errors.New("damaged")

// A header is the decoded header of a segment.
type header struct {
	salt                frameSalt
	number              uint32
	firstSequence       uint64
	oldestNeededSegment uint32
	buffered            bool
}

func (h header) appendHeader(b []byte) []byte {
	at := len(b)
	magic := segmentMagic
	if h.buffered {
		magic = bufferedMagic
	}
	b = append(b, magic...)
	b = binary.LittleEndian.AppendUint64(b, uint64(h.salt))
	b = binary.LittleEndian.AppendUint64(b, uint64(h.number))
	b = binary.LittleEndian.AppendUint64(b, h.firstSequence)
	b = binary.LittleEndian.AppendUint64(b, uint64(h.oldestNeededSegment))
	b = binary.LittleEndian.AppendUint32(b, crc32.Checksum(b[at:], castagnoli))
	return append(b, 0, 0, 0, 0)
}

func decodeHeader(b []byte) (header, error) {
	if len(b) < segmentHeaderLen || binary.LittleEndian.Uint32(b[40:]) != crc32.Checksum(b[:40], castagnoli) {
		return header{}, fmt.Errorf("%w header", errDamaged)
	}
	magic := string(b[:8])
	if magic != segmentMagic && magic != bufferedMagic {
		return header{}, fmt.Errorf("%w: its header is %q", errNewerVersion, b[:8])
	}
	h := header{
		salt:                frameSalt(binary.LittleEndian.Uint64(b[8:])),
		number:              uint32(binary.LittleEndian.Uint64(b[16:])),
		firstSequence:       binary.LittleEndian.Uint64(b[24:]),
		oldestNeededSegment: uint32(binary.LittleEndian.Uint64(b[32:])),
		buffered:            magic == bufferedMagic,
	}
	if h.firstSequence == 0 || h.oldestNeededSegment == 0 || h.oldestNeededSegment > h.number {
		return header{}, fmt.Errorf("%w header", errDamaged)
	}
	return h, nil
}

// A segment is an open segment file.
type segment struct {
	header
	file          vfs.File
	checkpointEnd int64 // offset of the first frame after the checkpoint
	end           int64 // offset of the next frame
	size          int64 // file size; the bytes after end are zeros or stale data

	liveEntries int   // number of live entries: Raft entries that are still in the log
	liveBytes   int64 // total size of the live entries

	extraUsers atomic.Int32 // users of file other than the Store: the background sync
}

// release ends one use of the file, and closes the file after the last use. So retiring a segment never waits for a
// background sync.
func (seg *segment) release() error {
	if seg.extraUsers.Add(-1) >= 0 {
		return nil
	}
	return seg.file.Close()
}

// maxGrowth is the largest step in which a segment file is extended with zeros. Overwriting allocated blocks spares
// fdatasync most of the file system's metadata work.
const maxGrowth = 512 << 10

func roundUp(n, step int64) int64 { return (n + step - 1) / step * step }

// write appends a frame, and syncs the file unless the log is buffered. If needed, it extends the file to a multiple of
// growth.
func (seg *segment) write(frame []byte, growth int64) error {
	end := seg.end + int64(len(frame))
	if end > seg.size {
		frame = append(frame, make([]byte, roundUp(end, growth)-end)...)
	}
	if _, err := seg.file.WriteAt(frame, seg.end); err != nil {
		return fmt.Errorf("write %s: %w", segmentFileName(seg.number), err)
	}
	if !seg.buffered {
		if err := seg.sync(); err != nil {
			return err
		}
	}
	seg.size = max(seg.size, seg.end+int64(len(frame)))
	seg.end = end
	return nil
}

func (seg *segment) sync() error {
	if err := syncData(seg.file); err != nil {
		return fmt.Errorf("sync %s: %w", segmentFileName(seg.number), err)
	}
	return nil
}

// readAt reads exactly len(b) bytes at the given offset.
func readAt(f vfs.File, b []byte, offset int64) error {
	for len(b) > 0 {
		n, err := f.ReadAt(b, offset)
		b, offset = b[n:], offset+int64(n)
		if len(b) > 0 && err != nil {
			return err
		}
		if n == 0 && len(b) > 0 {
			return io.ErrUnexpectedEOF
		}
	}
	return nil
}
