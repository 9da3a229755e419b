package local

import (
	"slices"
	"sort"
)

// nameBlockSize is the length of a new block of a nameSet. A block is split when it reaches twice that length.
const nameBlockSize = 256

// A nameSet is an ordered set of names, stored as a two-level B-tree. The zero value is an empty set.
type nameSet struct {
	blocks [][]string // in order, each sorted and not empty
	len    int
}

// newNameSet returns a set of the given names, which must be sorted and distinct. It retains the slice.
func newNameSet(names []string) nameSet {
	return nameSet{slices.Collect(slices.Chunk(names, nameBlockSize)), len(names)}
}

// find returns the position of name, or where it would be inserted. The set must not be empty.
func (s *nameSet) find(name string) (block, i int, found bool) {
	block = sort.Search(len(s.blocks)-1, func(b int) bool { return s.blocks[b+1][0] > name })
	i, found = slices.BinarySearch(s.blocks[block], name)
	return block, i, found
}

func (s *nameSet) add(name string) {
	if s.len == 0 {
		*s = newNameSet([]string{name})
		return
	}
	b, i, found := s.find(name)
	if found {
		return
	}
	s.len++
	block := slices.Insert(s.blocks[b], i, name)
	s.blocks[b] = block
	if len(block) == 2*nameBlockSize {
		s.blocks = slices.Replace(s.blocks, b, b+1, slices.Clone(block[:nameBlockSize]), slices.Clone(block[nameBlockSize:]))
	}
}

// remove removes a name, which must be in the set.
func (s *nameSet) remove(name string) {
	b, i, _ := s.find(name)
	s.len--
	if s.blocks[b] = slices.Delete(s.blocks[b], i, i+1); len(s.blocks[b]) == 0 {
		s.blocks = slices.Delete(s.blocks, b, b+1)
	}
}

// rangeFrom returns up to n names, starting with the first that is not less than start.
func (s *nameSet) rangeFrom(start string, n int) []string {
	if s.len == 0 {
		return nil
	}
	names := make([]string, 0, min(n, s.len))
	for b, i, _ := s.find(start); b < len(s.blocks) && len(names) < n; b, i = b+1, 0 {
		rest := s.blocks[b][i:]
		names = append(names, rest[:min(len(rest), n-len(names))]...)
	}
	return names
}
