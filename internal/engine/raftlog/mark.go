package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
)

// A mark says how far the log was durable at some time. It is the name of an empty file, so it
// cannot be torn or cut, and releases that do not know it leave it alone. It is a lower bound:
// one that is stale or lost never refuses a whole log.
type mark struct {
	segment  uint32 // the newest one; 0 for no mark
	sequence uint64 // of a record in it, or before it
	size     int64  // of its file
}

const markFormat = "reached-%010d-%d-%d"

func (m mark) name() string { return fmt.Sprintf(markFormat, m.segment, m.sequence, m.size) }

// markOf returns the mark with this name, if it is one.
func markOf(name string) (m mark, ok bool) {
	_, err := fmt.Sscanf(name, markFormat, &m.segment, &m.sequence, &m.size)
	return m, err == nil && m.segment != 0 && m.name() == name
}

func (m mark) compare(other mark) int {
	return cmp.Or(cmp.Compare(m.segment, other.segment), cmp.Compare(m.sequence, other.sequence), cmp.Compare(m.size, other.size))
}

// advance marks the newest segment and a record. Both must be durable already, since the new
// name may reach the disk at any time.
func (s *Store) advance(sequence uint64) error {
	g := s.last()
	next := mark{segment: g.number, sequence: sequence, size: g.size}
	if next == s.mark {
		return nil
	}
	err := fs.ErrNotExist
	if s.mark.segment != 0 {
		err = s.fs.Rename(s.path(s.mark.name()), s.path(next.name()))
	}
	if errors.Is(err, fs.ErrNotExist) { // also after a cleanup of empty files, which must not stop the replica
		err = s.create(next.name())
	}
	switch {
	case err == nil:
		s.mark = next
	case !noFiles(err):
		return fmt.Errorf("mark %s: %w", nameOf(g.number), err)
	}
	return nil
}

// checkEnd refuses a newest segment g that ends where no crash can have left it. b is its file,
// in which the last whole record has this sequence number and begins at last.
func (s *Store) checkEnd(g *segment, b []byte, sequence uint64, last int64) error {
	// A file grows in whole steps, and a record is written only when the step in which it begins is durable.
	least := s.growth
	switch {
	case s.mark.segment == g.number:
		least = s.mark.size
	case g.oldest == 1:
		// No file was reused yet. Earlier releases reuse one at whatever size a crash has left it.
		least = roundUp(last, s.growth)
	}
	if g.size < least && cutOff(b[g.end:], sequence+1) {
		return fmt.Errorf("%w: it was cut short to %d bytes, from at least %d", errDamaged, g.size, least)
	}
	if s.mark.segment == g.number && sequence < s.mark.sequence {
		return fmt.Errorf("%w, or older than the rest: it ends with record %d, but the log had reached record %d",
			errDamaged, sequence, s.mark.sequence)
	}
	return nil
}
