package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"

	"github.com/quorumlock/quorumlock/internal/engine/osdisk"
)

// A watermark records a position up to which the log is known to have been durable, so that Open can detect a lost
// tail. It is stored as the name of an empty file, so it cannot be torn or truncated, and older releases ignore it. It
// is a lower bound: a stale or missing watermark never causes an intact synced log to be rejected.
//
// In a buffered log, the watermark covers every saved record, whether or not that record is durable. Such a log does
// not open for writing without its watermark.
type watermark struct {
	segment  uint32 // number of the newest segment (log file); 0 if there is no watermark
	sequence uint64 // sequence number of a record in or before that segment
	size     int64  // file size of that segment

	cacheID cacheID // zero for a synced log
}

const (
	watermarkFormat         = "reached-%010d-%d-%d"
	bufferedWatermarkFormat = watermarkFormat + "-%x"
)

func (w watermark) name() string {
	if w.cacheID == 0 {
		return fmt.Sprintf(watermarkFormat, w.segment, w.sequence, w.size)
	}
	return fmt.Sprintf(bufferedWatermarkFormat, w.segment, w.sequence, w.size, w.cacheID)
}

// parseWatermark parses the file name of a watermark.
func parseWatermark(name string) (w watermark, ok bool) {
	// The scan of a synced log's watermark ends early. The comparison with name rejects every other error.
	_, _ = fmt.Sscanf(name, bufferedWatermarkFormat, &w.segment, &w.sequence, &w.size, &w.cacheID)
	return w, w.segment != 0 && w.name() == name
}

func (w watermark) compare(other watermark) int {
	return cmp.Or(cmp.Compare(w.segment, other.segment), cmp.Compare(w.sequence, other.sequence), cmp.Compare(w.size, other.size))
}

// advanceWatermark moves the watermark to the active segment and the given record. In a synced log, both must already be
// durable, since the rename may reach the disk at any time.
func (s *Store) advanceWatermark(sequence uint64) error {
	seg := s.activeSegment()
	next := watermark{segment: seg.number, sequence: sequence, size: seg.size, cacheID: s.cacheID}
	if next == s.watermark {
		return nil
	}
	err := fs.ErrNotExist
	if s.watermark.segment != 0 {
		err = s.renameWatermark(s.watermark.name(), next.name())
	}
	if errors.Is(err, fs.ErrNotExist) { // also if a cleanup job deleted the empty file, which must not stop the replica
		err = s.create(next.name())
	}
	switch {
	case err == nil:
		s.watermark = next
	case s.isBuffered() || !isOutOfDescriptors(err):
		return fmt.Errorf("write the watermark of %s: %w", segmentFileName(seg.number), err)
	}
	return nil
}

func (s *Store) renameWatermark(from, to string) error {
	if dir, ok := s.dirFile.(osdisk.Renamer); ok {
		return dir.Rename(from, to)
	}
	return s.fs.Rename(s.path(from), s.path(to))
}

// checkNotTruncated returns an error if the newest segment, seg, ends in a way that no crash can explain. b holds its
// file, of seg.size bytes. lastSequence and lastOffset identify the last intact record, which ends at seg.end.
func (s *Store) checkNotTruncated(seg *segment, b []byte, lastSequence uint64, lastOffset int64) error {
	// A file is extended in chunks of s.growthStep bytes, and the chunk in which a record begins is durable before the
	// record is written. So no crash leaves the file shorter than minSize.
	minSize := s.growthStep
	switch {
	case s.watermark.segment == seg.number:
		minSize = s.watermark.size
	case seg.oldestNeededSegment == 1:
		// Without a watermark for seg, assume that the chunk in which the last record begins is complete. That holds
		// only for a new file, and not for the recycled file of an obsolete segment: older releases reuse such a file
		// even if a crash left it with a partial chunk. Here segment 1 is still needed, so no file has been recycled
		// yet.
		minSize = roundUp(lastOffset, s.growthStep)
	}
	// The file was cut if it is too short and ends within the frame (header and payload) of the next record.
	if seg.size < minSize && isTruncatedFrame(b[seg.end:], lastSequence+1) {
		return fmt.Errorf("%w: it was cut short to %d bytes, from at least %d", errDamaged, seg.size, minSize)
	}
	if s.watermark.segment == seg.number && lastSequence < s.watermark.sequence {
		return fmt.Errorf("the segment is %w, or is an older copy than the other files: it ends with record %d, but the log had reached record %d",
			errDamaged, lastSequence, s.watermark.sequence)
	}
	return nil
}
