package raftlog

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/lni/vfs"
)

// Open reads the log in dir, or begins one. An error says what is wrong with which file:
// nothing that was ever acknowledged is left out in silence. A log that is refused is not changed.
func Open(fs vfs.FS, dir string, f Factory) (*Store, error) {
	return newStore(fs, dir, f, false).opened()
}

// OpenToRead reads the log in dir and changes nothing there: it is for looking at what a
// stopped process has left, with segments of the default size. A Store that is open to read
// takes no writes.
func OpenToRead(fs vfs.FS, dir string) (*Store, error) {
	return newStore(fs, dir, Factory{}, true).opened()
}

func newStore(fs vfs.FS, dir string, f Factory, toRead bool) *Store {
	s := &Store{fs: fs, dir: dir, segSize: f.SegmentSize, passes: f.Passes, synced: f.Synced, toRead: toRead,
		writing: newTimedMutex(), nodes: make(index), sequence: 1}
	if s.segSize <= 0 {
		s.segSize = DefaultSegmentSize
	}
	s.growth = min(s.segSize, maxGrowth)
	return s
}

// opened opens s, and adds the directory to an error.
func (s *Store) opened() (*Store, error) {
	if err := s.open(); err != nil {
		_ = s.release()
		return nil, fmt.Errorf("raftlog: %s: %w", s.dir, err)
	}
	return s, nil
}

func (s *Store) open() error {
	numbers, leftovers, err := s.list()
	if err != nil {
		return err
	}
	if err := s.checkNewest(numbers); err != nil {
		return err
	}
	if len(numbers) == 0 {
		var salt [8]byte
		_, _ = rand.Read(salt[:]) // never fails
		s.salt = seal(binary.LittleEndian.Uint64(salt[:]))
		if err := s.tidy(leftovers); err != nil {
			return err
		}
		return s.roll(nil)
	}
	unneeded, err := s.openSegments(numbers)
	if err != nil {
		return err
	}
	doubtful, err := s.replay()
	if err != nil {
		return err
	}
	for id, n := range s.nodes {
		if k, missing := n.missing(); missing {
			return fmt.Errorf("%w: entry %d of shard %d, replica %d is missing", errDamaged, k, id.ShardID, id.ReplicaID)
		}
	}
	if s.toRead {
		return nil
	}
	if err := s.tidy(append(leftovers, unneeded...)); err != nil {
		return err
	}
	// What the last frame says is written again, in its place.
	return s.roll(doubtful.or(s.crowding()))
}

// list finds the spare files and the mark. It returns the numbers of the segments, and the
// names of the files that are of no more use.
func (s *Store) list() (numbers []uint32, leftovers []string, err error) {
	if err := s.makeDir(); err != nil {
		return nil, nil, err
	}
	names, err := s.fs.List(s.dir)
	if err != nil {
		return nil, nil, err
	}
	var marks []mark
	for _, name := range names {
		number := numberOf(name)
		m, isMark := markOf(name)
		switch {
		case number != 0:
			numbers = append(numbers, number)
		case isMark:
			marks = append(marks, m)
		case name == newName || sparePrefix.MatchString(name) && len(s.spares) >= maxSpares:
			leftovers = append(leftovers, name)
		case sparePrefix.MatchString(name):
			s.spares = append(s.spares, name)
		}
	}
	// One copy of the directory over another leaves two marks, and both were true.
	for _, m := range marks {
		if s.mark = slices.MaxFunc(marks, mark.compare); m != s.mark {
			leftovers = append(leftovers, m.name())
		}
	}
	slices.Sort(numbers)
	return numbers, leftovers, nil
}

// checkNewest refuses a directory that shows signs of a later segment than it has.
func (s *Store) checkNewest(numbers []uint32) error {
	switch {
	case len(numbers) > 0 && numbers[len(numbers)-1] >= s.mark.segment:
		return nil
	case s.mark.segment != 0:
		return fmt.Errorf("%w: %s is missing", errDamaged, nameOf(s.mark.segment))
	case len(s.spares) > 0 || s.toRead:
		return fmt.Errorf("%w: there is no log: all segments (*.log) are missing", errDamaged)
	}
	return nil
}

// tidy removes files that the last life ended too early to remove.
func (s *Store) tidy(names []string) error {
	// The name of the segment that makes them superfluous may not be durable yet.
	if err := s.names.Sync(); err != nil {
		return err
	}
	for _, name := range names {
		if err := s.fs.Remove(s.path(name)); err != nil {
			return err
		}
	}
	return nil
}

// makeDir makes the directory, and its name durable.
func (s *Store) makeDir() (err error) {
	if s.toRead {
		return nil
	}
	if err := s.fs.MkdirAll(s.dir, 0o755); err != nil {
		return err
	}
	if s.names, err = s.fs.OpenDir(s.dir); err != nil {
		return err
	}
	return s.syncParent()
}

func (s *Store) syncParent() error {
	parent, err := s.fs.OpenDir(s.fs.PathDir(s.dir))
	if err != nil {
		return err
	}
	return errors.Join(parent.Sync(), parent.Close())
}

// openSegments opens those that the newest one says are needed, and returns the names of the others.
func (s *Store) openSegments(numbers []uint32) (unneeded []string, err error) {
	newest, err := s.openSegment(numbers[len(numbers)-1])
	if err != nil {
		return nil, err
	}
	s.salt = newest.salt
	for _, number := range numbers[:len(numbers)-1] {
		if number < newest.oldest {
			unneeded = append(unneeded, nameOf(number))
			continue
		}
		g, err := s.openSegment(number)
		if err != nil {
			return nil, errors.Join(err, newest.file.Close())
		}
		s.segments = append(s.segments, g)
	}
	s.segments = append(s.segments, newest)
	for i, g := range s.segments {
		switch {
		case g.number != newest.oldest+uint32(i):
			return nil, fmt.Errorf("%w: %s is missing", errDamaged, nameOf(newest.oldest+uint32(i)))
		case g.salt != newest.salt:
			return nil, fmt.Errorf("%w: %s is of another log than %s", errDamaged, nameOf(g.number), nameOf(newest.number))
		case i > 0 && g.first < s.segments[i-1].first:
			return nil, fmt.Errorf("%s: %w header", nameOf(g.number), errDamaged)
		}
	}
	return unneeded, nil
}

func (s *Store) openSegment(number uint32) (*segment, error) {
	name := nameOf(number)
	f, err := s.fs.Open(s.path(name))
	if err != nil {
		return nil, err
	}
	g := &segment{file: f}
	info, err := f.Stat()
	if err == nil {
		g.size = info.Size()
		b := make([]byte, min(segmentHeader, g.size))
		if err = readAt(f, b, 0); err == nil {
			g.header, err = decodeHeader(b)
		}
	}
	if err == nil && g.number != number {
		err = fmt.Errorf("%w header: its number is %d", errDamaged, g.number)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), f.Close())
	}
	return g, nil
}

// replay applies all records, and chooses the entries of the last one.
func (s *Store) replay() (doubtful choice, err error) {
	var buffer []byte // one for all segments: a long log must not cost more memory than a short one
	for i, g := range s.segments {
		buffer = slices.Grow(buffer[:0], int(g.size))[:g.size]
		until := uint64(math.MaxUint64)
		if i+1 < len(s.segments) {
			until = s.segments[i+1].first // whatever lies behind was taken back
		}
		last, err := s.replaySegment(g, buffer, until)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", nameOf(g.number), err)
		}
		doubtful = func(at location) bool { return at.segment == g.number && int64(at.at) >= last }
	}
	return doubtful, nil
}

// replaySegment applies the records of g before the one with sequence number until, and
// returns where the last one begins. It reads g into b, which has its size.
func (s *Store) replaySegment(g *segment, b []byte, until uint64) (last int64, err error) {
	if err := readAt(g.file, b, 0); err != nil {
		return 0, err
	}
	g.end = segmentHeader
	sequence := g.first
	for ; sequence < until; sequence++ {
		payload, size, ok := s.salt.open(b[g.end:], sequence)
		if !ok {
			if err := s.tail(g, b, sequence, until); err != nil {
				return 0, err
			}
			if err := s.checkEnd(g, b, sequence-1, last); err != nil {
				return 0, err
			}
			break
		}
		kind, changes, err := decodeRecord(payload)
		if err == nil && (sequence == g.first) != (kind == kindCheckpoint) {
			err = errMalformed
		}
		if err != nil {
			return 0, fmt.Errorf("record %d at %d: %w", sequence, g.end, err)
		}
		s.nodes.apply(kind, changes, g.number, uint32(g.end)+frameHeader, s)
		last = g.end
		g.end += int64(size)
	}
	if sequence > g.first {
		s.sequence = sequence - 1 // of the last one, which will be written again
	}
	return last, nil
}

// tail is called where the frame with this sequence number should begin and does not. It
// returns nil if that can be the end of the log.
func (s *Store) tail(g *segment, b []byte, sequence, until uint64) error {
	switch {
	case until != math.MaxUint64:
		return fmt.Errorf("%w at %d: the record with number %d is not there, but the next segment begins with %d",
			errDamaged, g.end, sequence, until)
	case sequence == g.first:
		return fmt.Errorf("%w at %d: it does not begin with its record %d", errDamaged, g.end, sequence)
	}
	if at, found := s.salt.later(b[g.end:], sequence); found {
		return fmt.Errorf("%w at %d: the record with number %d is not there, but there is a later one at %d",
			errDamaged, g.end, sequence, g.end+int64(at))
	}
	return nil
}
