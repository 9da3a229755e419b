package local

import (
	"slices"
	"sort"
)

// nameBlock is the length of a new block of a nameSet. One that grows to twice as much is split.
const nameBlock = 256

// A nameSet is an ordered set of names: a B-tree of two levels. The zero set is empty.
type nameSet struct {
	blocks [][]string // in order, each sorted and not empty
	len    int
}

// newNameSet returns the set of names, which are sorted and distinct. It keeps the slice.
func newNameSet(names []string) nameSet {
	return nameSet{slices.Collect(slices.Chunk(names, nameBlock)), len(names)}
}

// find returns where a name is or belongs. The set is not empty.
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
	if len(block) == 2*nameBlock {
		s.blocks = slices.Replace(s.blocks, b, b+1, slices.Clone(block[:nameBlock]), slices.Clone(block[nameBlock:]))
	}
}

// remove removes a name that is in the set.
func (s *nameSet) remove(name string) {
	b, i, _ := s.find(name)
	s.len--
	if s.blocks[b] = slices.Delete(s.blocks[b], i, i+1); len(s.blocks[b]) == 0 {
		s.blocks = slices.Delete(s.blocks, b, b+1)
	}
}

// from returns up to n names, beginning with the first one that is not less than start.
func (s *nameSet) from(start string, n int) []string {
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
