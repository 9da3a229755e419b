package raftlog

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/engine/writelock"
)

// Open recovers the log in dir, or creates one. It never silently drops acknowledged data: if the log is damaged, it
// returns an error that names the file, and leaves the log unchanged. The Factory only supplies settings.
func Open(fs vfs.FS, dir string, options Factory) (*Store, error) {
	s, err := newStore(fs, dir, options, false /* readOnly */).openAndCloseOnError()
	if err == nil && s.isBuffered() {
		s.syncer = startBackgroundSync(s, options.OnSyncError)
	}
	return s, err
}

// OpenReadOnly opens the log in dir without modifying it, to inspect the data of a stopped process. It assumes the
// default size of segments (log files). All writes to the returned Store fail.
func OpenReadOnly(fs vfs.FS, dir string) (*Store, error) {
	return newStore(fs, dir, Factory{}, true /* readOnly */).openAndCloseOnError()
}

func newStore(fs vfs.FS, dir string, options Factory, readOnly bool) *Store {
	s := &Store{fs: fs, dir: dir, maxSegSize: options.SegmentSize, readThrottle: options.ReadThrottle, readOnly: readOnly,
		onWrite: orIgnore(options.OnWrite), onSync: orIgnore(options.OnSync), nameCache: options.CacheID,
		writeMu: writelock.New(), nodes: make(nodeTable), sequence: 1}
	if s.maxSegSize <= 0 {
		s.maxSegSize = DefaultSegmentSize
	}
	s.segSize.Store(s.maxSegSize)
	s.growthStep = min(s.maxSegSize, maxGrowth)
	return s
}

// orIgnore returns callback, or a function that does nothing if callback is nil.
func orIgnore[T any](callback func(T)) func(T) {
	if callback == nil {
		return func(T) {}
	}
	return callback
}

// openAndCloseOnError opens s. On failure it closes all files and adds the directory to the error.
func (s *Store) openAndCloseOnError() (*Store, error) {
	if err := s.open(); err != nil {
		_ = s.closeFiles()
		return nil, fmt.Errorf("raftlog: %s: %w", s.dir, err)
	}
	return s, nil
}

func (s *Store) open() error {
	numbers, leftovers, err := s.scanDir()
	if err != nil {
		return err
	}
	if err := s.checkNewest(numbers); err != nil {
		return err
	}
	if len(numbers) == 0 {
		var salt [8]byte
		_, _ = rand.Read(salt[:]) // never fails
		s.salt = frameSalt(binary.LittleEndian.Uint64(salt[:]))
		s.cacheID = s.presentCacheID()
		if err := s.removeLeftovers(leftovers); err != nil {
			return err
		}
		return s.roll(nil /* no entries to relocate */)
	}
	unneeded, err := s.openSegments(numbers)
	if err != nil {
		return err
	}
	if s.activeSegment().buffered && !s.readOnly {
		if err := s.resumeBuffering(); err != nil {
			return err
		}
	}
	maybeUnsynced, err := s.replay()
	if err != nil {
		return err
	}
	for id, n := range s.nodes { // one node per shard, which is dragonboat's term for a Raft group
		if k, missing := n.firstMissing(); missing {
			return fmt.Errorf("%w: entry %d of shard %d, replica %d is missing", errDamaged, k, id.ShardID, id.ReplicaID)
		}
		n.configChangesEnd = n.logRange.last // replay does not decode the entries
	}
	if s.readOnly {
		return nil
	}
	if err := s.removeLeftovers(append(leftovers, unneeded...)); err != nil {
		return err
	}
	s.countSegmentBytes()
	s.FitToVolume() // each start adds a segment, so a crash loop could fill a small volume
	// The last record may never have been synced, so rewrite its contents in a new segment that supersedes it. Also
	// copy the entries that keep old, mostly unused segments from being recycled.
	return s.roll(maybeUnsynced.union(s.selectForRelocation()))
}

// scanDir returns the sorted segment numbers and the names of obsolete files in the directory. It also sets s.spares
// (retired segment files kept for reuse) and s.watermark (a position up to which the log was durable).
func (s *Store) scanDir() (numbers []uint32, leftovers []string, err error) {
	if err := s.makeDir(); err != nil {
		return nil, nil, err
	}
	names, err := s.fs.List(s.dir)
	if err != nil {
		return nil, nil, err
	}
	var watermarks []watermark
	for _, name := range names {
		number := parseSegmentNumber(name)
		w, isWatermark := parseWatermark(name)
		switch {
		case number != 0:
			numbers = append(numbers, number)
		case isWatermark:
			watermarks = append(watermarks, w)
		case name == tempName || sparePattern.MatchString(name) && len(s.spares) >= maxSpares:
			leftovers = append(leftovers, name)
		case sparePattern.MatchString(name):
			s.spares = append(s.spares, name)
		}
	}
	// Copying one version of the directory over another leaves two watermarks. The log has reached both, so use the
	// higher.
	for _, w := range watermarks {
		if s.watermark = slices.MaxFunc(watermarks, watermark.compare); w != s.watermark {
			leftovers = append(leftovers, w.name())
		}
	}
	slices.Sort(numbers)
	return numbers, leftovers, nil
}

// checkNewest returns an error if the watermark or a spare file shows that the newest segment is missing.
func (s *Store) checkNewest(numbers []uint32) error {
	switch {
	case len(numbers) > 0 && numbers[len(numbers)-1] >= s.watermark.segment:
		return nil
	case s.watermark.segment != 0:
		return fmt.Errorf("%w: %s is missing", errDamaged, segmentFileName(s.watermark.segment))
	case len(s.spares) > 0 || s.readOnly:
		return fmt.Errorf("%w: there is no log: all segments (*.log) are missing", errDamaged)
	}
	return nil
}

// removeLeftovers removes obsolete files that the previous process did not get to remove.
func (s *Store) removeLeftovers(names []string) error {
	// The directory entry of the segment that made them obsolete may not be durable yet.
	if err := s.syncDirAndParent(); err != nil {
		return err
	}
	for _, name := range names {
		if err := s.fs.Remove(s.path(name)); err != nil {
			return err
		}
	}
	return nil
}

// makeDir creates and opens the log directory.
func (s *Store) makeDir() (err error) {
	if s.readOnly {
		return nil
	}
	if err := s.fs.MkdirAll(s.dir, 0o755); err != nil {
		return err
	}
	s.dirFile, err = s.fs.OpenDir(s.dir)
	return err
}

// syncDirAndParent makes the log directory and its entries durable, unless the log is buffered.
func (s *Store) syncDirAndParent() error {
	if s.isBuffered() {
		return nil
	}
	if err := s.syncParent(); err != nil {
		return err
	}
	return s.dirFile.Sync()
}

func (s *Store) syncParent() error {
	parent, err := s.fs.OpenDir(s.fs.PathDir(s.dir))
	if err != nil {
		return err
	}
	return errors.Join(parent.Sync(), parent.Close())
}

// openSegments opens the segments that the newest segment's header lists as needed, and returns the names of the
// others.
func (s *Store) openSegments(numbers []uint32) (unneeded []string, err error) {
	newest, err := s.openSegment(numbers[len(numbers)-1])
	if err != nil {
		return nil, err
	}
	s.salt = newest.salt
	for _, number := range numbers[:len(numbers)-1] {
		if number < newest.oldestNeededSegment {
			unneeded = append(unneeded, segmentFileName(number))
			continue
		}
		seg, err := s.openSegment(number)
		if err != nil {
			return nil, errors.Join(err, newest.file.Close())
		}
		s.segments = append(s.segments, seg)
	}
	s.segments = append(s.segments, newest)
	for i, seg := range s.segments {
		switch {
		case seg.number != newest.oldestNeededSegment+uint32(i):
			return nil, fmt.Errorf("%w: %s is missing", errDamaged, segmentFileName(newest.oldestNeededSegment+uint32(i)))
		case seg.salt != newest.salt:
			return nil, fmt.Errorf("%w: %s and %s belong to different logs", errDamaged, segmentFileName(seg.number), segmentFileName(newest.number))
		case i > 0 && seg.firstSequence < s.segments[i-1].firstSequence:
			return nil, fmt.Errorf("%s: %w header", segmentFileName(seg.number), errDamaged)
		}
	}
	return unneeded, nil
}

func (s *Store) openSegment(number uint32) (*segment, error) {
	name := segmentFileName(number)
	f, err := s.fs.Open(s.path(name))
	if err != nil {
		return nil, err
	}
	seg := &segment{file: f}
	info, err := f.Stat()
	if err == nil {
		seg.size = info.Size()
		b := make([]byte, min(segmentHeaderLen, seg.size))
		if err = readAt(f, b, 0); err == nil {
			seg.header, err = decodeHeader(b)
		}
	}
	if err == nil && seg.number != number {
		err = fmt.Errorf("%w header: its number is %d", errDamaged, seg.number)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), f.Close())
	}
	return seg, nil
}

// replay applies all records. It returns a filter that matches the entries of the last record, which may not have
// reached the disk.
func (s *Store) replay() (maybeUnsynced entryFilter, err error) {
	var buffer []byte // shared by all segments, so that memory use does not grow with the log
	for i, seg := range s.segments {
		buffer = slices.Grow(buffer[:0], int(seg.size))[:seg.size]
		until := uint64(math.MaxUint64)
		if i+1 < len(s.segments) {
			until = s.segments[i+1].firstSequence // the next segment supersedes any records from this number on
		}
		lastOffset, err := s.replaySegment(seg, buffer, until)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", segmentFileName(seg.number), err)
		}
		maybeUnsynced = func(loc location) bool { return loc.segment == seg.number && int64(loc.offset) >= lastOffset }
	}
	return maybeUnsynced, nil
}

// replaySegment applies the records of seg with sequence numbers below until, and returns the offset of the last one.
// It reads the file into b, which must have the file's size.
func (s *Store) replaySegment(seg *segment, b []byte, until uint64) (lastOffset int64, err error) {
	if err := readAt(seg.file, b, 0); err != nil {
		return 0, err
	}
	seg.end = segmentHeaderLen
	sequence := seg.firstSequence
	for ; sequence < until; sequence++ {
		payload, size, ok := s.salt.decodeFrame(b[seg.end:], sequence)
		if !ok {
			if err := s.checkTornTail(seg, b, sequence, until); err != nil {
				return 0, err
			}
			// The last intact record is number sequence-1. Check that the log is not known to have been longer.
			if err := s.checkNotTruncated(seg, b, sequence-1, lastOffset); err != nil {
				return 0, err
			}
			break
		}
		kind, changes, err := decodeRecord(payload)
		if err == nil && (sequence == seg.firstSequence) != (kind == kindCheckpoint) {
			err = errMalformed
		}
		if err != nil {
			return 0, fmt.Errorf("record %d at %d: %w", sequence, seg.end, err)
		}
		// Update the in-memory state of each Raft group. Pass s, which counts the entries still needed in each segment.
		payloadOffset := uint32(seg.end) + frameHeaderLen
		s.nodes.apply(kind, changes, seg.number, payloadOffset, s)
		lastOffset = seg.end
		seg.end += int64(size)
	}
	if sequence > seg.firstSequence {
		s.sequence = sequence - 1 // reuse the number of the last record, which will be rewritten
	}
	return lastOffset, nil
}

// checkTornTail is called when the frame (a record with its length and checksum) that has the given sequence number is
// missing or invalid. It returns nil if that can be the end of the log, and an error if it must be corruption.
func (s *Store) checkTornTail(seg *segment, b []byte, sequence, until uint64) error {
	switch {
	case until != math.MaxUint64:
		return fmt.Errorf("%w at %d: the record with number %d is not there, but the next segment begins with %d",
			errDamaged, seg.end, sequence, until)
	case sequence == seg.firstSequence:
		return fmt.Errorf("%w at %d: the segment does not begin with its checkpoint, record %d", errDamaged, seg.end, sequence)
	}
	if at, found := s.salt.findLaterFrame(b[seg.end:], sequence); found {
		return fmt.Errorf("%w at %d: the record with number %d is not there, but there is a later one at %d",
			errDamaged, seg.end, sequence, seg.end+int64(at))
	}
	return nil
}
