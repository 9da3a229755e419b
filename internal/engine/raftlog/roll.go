package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"
)

// An entryFilter selects the entries to relocate to a new segment (log file). A nil filter selects none.
type entryFilter func(location) bool

func (f entryFilter) matches(loc location) bool { return f != nil && f(loc) }

func (f entryFilter) union(other entryFilter) entryFilter {
	return func(loc location) bool { return f.matches(loc) || other.matches(loc) }
}

// selectForRelocation selects the entries of the oldest segments for relocation if the files take more space than a
// threshold: twice the size of the live entries, plus four segments. Without relocation, a few entries of an idle group
// would pin all later segments. Each restart leaves a short segment, which still costs an open file, so every segment
// counts as at least a quarter of a full one. Above the threshold, segments are on average less than half live, so
// relocation frees more than it rewrites in the long run. One call selects at most a segment's worth of entries.
func (s *Store) selectForRelocation() entryFilter {
	segSize := s.segSize.Load()
	var live, allocated int64
	for _, seg := range s.segments {
		live += seg.liveBytes
		allocated += max(seg.size, segSize/4)
	}
	excess := allocated - 2*live - 4*segSize
	var moved int64
	var last uint32
	for _, seg := range s.segments[:len(s.segments)-1] {
		if excess <= 0 || last > 0 && moved+seg.liveBytes > segSize {
			break
		}
		if seg.liveBytes > segSize && !s.hasRoomToCopy(seg.liveBytes) { // it was written when the volume had more space
			break
		}
		excess -= max(seg.size, segSize/4)
		moved += seg.liveBytes
		last = seg.number
	}
	if last == 0 {
		return nil
	}
	return func(loc location) bool { return loc.segment <= last }
}

// roll starts a new segment with a checkpoint (a record of the complete state) and the entries that relocate selects,
// and then releases the segments that are no longer needed. Records have consecutive sequence numbers, which continue
// across segments. The caller must hold s.writeMu, except during Open.
func (s *Store) roll(relocate entryFilter) error {
	defer s.countSegmentBytes()
	file, err := s.newFile()
	if err != nil {
		return fmt.Errorf("begin a segment: %w", err)
	}
	seg := &segment{file: file, header: header{salt: s.salt, number: 1, firstSequence: s.sequence, buffered: s.isBuffered()}}
	if len(s.segments) > 0 {
		seg.number = s.activeSegment().number + 1
	}
	changes, err := s.checkpoint(relocate)
	if err == nil {
		err = s.initSegment(seg, changes, relocate)
	}
	if err != nil {
		_ = file.Close()
		return err
	}
	// Advance the watermark, a marker file that says how far the log is durable, so that Open notices if the new segment
	// goes missing.
	if err := s.advanceWatermark(seg.firstSequence); err != nil {
		return err
	}
	return s.releaseSegmentsBefore(seg.oldestNeededSegment)
}

// initSegment writes the header and checkpoint of seg, gives the file its final name, and makes seg the active segment.
func (s *Store) initSegment(seg *segment, changes []change, relocate entryFilter) error {
	seg.oldestNeededSegment = s.oldestNeededSegment(seg.number, relocate)
	payload := appendRecord(make([]byte, frameHeaderLen, frameHeaderLen+recordSize(changes)+frameAlign), kindCheckpoint, changes)
	kind, decoded, err := decodeRecord(payload[frameHeaderLen:])
	if err == nil && len(payload) > maxPayload {
		err = fmt.Errorf("the checkpoint is too large: %d bytes", len(payload))
	}
	if err != nil {
		return err
	}
	info, err := seg.file.Stat()
	if err != nil {
		return err
	}
	// Round the size of a reused file down to a multiple of s.growthStep. checkNotTruncated could mistake any other
	// size for a truncated file.
	seg.size = info.Size() / s.growthStep * s.growthStep
	// A frame is a record with its sequence number and a checksum, which is seeded with s.salt.
	if err := seg.write(append(seg.appendHeader(nil), s.salt.encodeFrame(payload, seg.firstSequence)...), s.growthStep); err != nil {
		return err
	}
	seg.checkpointEnd = seg.end
	if err := s.fs.Rename(s.path(tempName), s.path(segmentFileName(seg.number))); err != nil {
		return err
	}
	if !s.isBuffered() {
		if err := s.dirFile.Sync(); err != nil {
			return fmt.Errorf("sync %s: %w", s.dir, err)
		}
	}
	s.sequence = seg.firstSequence + 1
	s.mu.Lock()
	defer s.mu.Unlock()
	s.segments = append(s.segments, seg)
	const payloadOffset = segmentHeaderLen + frameHeaderLen
	s.nodes.apply(kind, decoded, seg.number, payloadOffset, s) // s counts the live entries of each segment
	return nil
}

// isOutOfDescriptors reports whether err is a lack of file descriptors, in which case the operation had no effect.
func isOutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// newFile opens a file named tempName for the next segment. It prefers a spare (a retired segment file), whose blocks
// are already allocated.
func (s *Store) newFile() (vfs.File, error) {
	if n := len(s.spares); n > 0 {
		if err := s.fs.Rename(s.path(s.spares[n-1]), s.path(tempName)); err != nil {
			return nil, err
		}
		s.spares = s.spares[:n-1]
	} else if err := s.create(tempName); err != nil {
		return nil, err
	}
	return s.fs.ReuseForWrite(s.path(tempName), s.path(tempName)) // opens for reading and writing
}

// create creates an empty file.
func (s *Store) create(name string) error {
	f, err := s.fs.Create(s.path(name))
	if err != nil {
		return err
	}
	return f.Close()
}

// checkpoint returns changes that describe the complete local state of every Raft group (s.nodes), with the entries
// that relocate selects.
func (s *Store) checkpoint(relocate entryFilter) ([]change, error) {
	changes := make([]change, 0, len(s.nodes))
	for id, n := range s.nodes {
		runs, err := s.readRelocated(n, relocate)
		if err != nil {
			return nil, err
		}
		changes = append(changes, n.checkpointChange(id, runs))
	}
	slices.SortFunc(changes, func(a, b change) int { return compareNodeInfo(a.id, b.id) })
	return changes, nil
}

// checkpointChange returns a change that describes the complete state of n.
func (n *node) checkpointChange(id raftio.NodeInfo, runs []entryRun) change {
	c := change{id: id, bootstrap: n.bootstrap, state: n.state, snapshot: n.snapshot, logRange: n.logRange, entryRuns: runs}
	if n.bootstrap != nil {
		c.fields |= fieldBootstrap
	}
	if !raftpb.IsEmptyState(n.state) {
		c.fields |= fieldState
	}
	if n.snapshot.index != 0 {
		c.fields |= fieldSnapshot
	}
	if n.logRange != (indexRange{}) {
		c.fields |= fieldLogRange
	}
	if len(runs) > 0 {
		c.fields |= fieldEntryRuns
	}
	return c
}

func compareNodeInfo(a, b raftio.NodeInfo) int {
	return cmp.Or(cmp.Compare(a.ShardID, b.ShardID), cmp.Compare(a.ReplicaID, b.ReplicaID))
}

// readRelocated reads and verifies the entries of n that relocate selects.
func (s *Store) readRelocated(n *node, relocate entryFilter) (runs []entryRun, err error) {
	next := uint64(0)
	for i, loc := range n.locations {
		if !relocate.matches(loc) {
			continue
		}
		k := n.logRange.first + uint64(i)
		if k != next {
			runs = append(runs, entryRun{first: k})
		}
		raw := make([]byte, loc.length)
		if err := s.read(raw, loc.segment, loc.offset); err != nil {
			return nil, err
		}
		if err := loc.check(raw); err != nil {
			return nil, s.wrapEntryError(loc, err)
		}
		r := &runs[len(runs)-1]
		r.raw = append(r.raw, raw)
		next = k + 1
	}
	return runs, nil
}

// oldestNeededSegment returns the number of the oldest segment that still has live entries after relocation, or ifNone
// if there is none.
func (s *Store) oldestNeededSegment(ifNone uint32, relocate entryFilter) uint32 {
	relocatedCount := make(map[uint32]int)
	for _, n := range s.nodes {
		for _, loc := range n.locations {
			if relocate.matches(loc) {
				relocatedCount[loc.segment]++
			}
		}
	}
	for _, seg := range s.segments {
		if seg.liveEntries > relocatedCount[seg.number] {
			return seg.number
		}
	}
	return ifNone
}

// releaseSegmentsBefore closes and recycles the segments numbered below oldest, which the active segment's header marks
// as unneeded.
func (s *Store) releaseSegmentsBefore(oldest uint32) error {
	if s.segments[0].number >= oldest {
		return nil
	}
	s.mu.Lock()
	n := int(oldest - s.segments[0].number)
	old := s.segments[:n]
	s.segments = slices.Clone(s.segments[n:])
	s.mu.Unlock()
	var closeErr error
	for _, seg := range old {
		closeErr = errors.Join(closeErr, seg.release())
	}
	if closeErr != nil {
		return closeErr
	}
	for _, seg := range old {
		if err := s.recycleOrRemove(segmentFileName(seg.number), seg.size); err != nil {
			return err
		}
	}
	return nil
}

// recycleOrRemove keeps a segment file as a spare, or removes it. After a power loss, a spare may reappear under its
// old name with newer contents. That is harmless, since recovery never reads a segment below the oldest needed one.
//
// A buffered log keeps no spares. A write to a reused file would wait for its old page to be read from the disk.
func (s *Store) recycleOrRemove(name string, size int64) error {
	if s.isBuffered() || len(s.spares) >= maxSpares || size > 2*s.segSize.Load() {
		return s.fs.Remove(s.path(name))
	}
	spare := fmt.Sprintf("%s%010d", spareName, parseSegmentNumber(name))
	if err := s.fs.Rename(s.path(name), s.path(spare)); err != nil {
		return err
	}
	s.spares = append(s.spares, spare)
	return nil
}
