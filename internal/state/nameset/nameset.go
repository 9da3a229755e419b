// Package nameset keeps names in order, so that a read by prefix need not scan all names.
package nameset

import (
	"iter"
	"slices"
	"sort"
)

// blockSize is the length of a new block of a Set. A block is split when it reaches twice that length.
const blockSize = 256

// A Set is an ordered set of names, stored as a two-level B-tree. The zero value is an empty set.
type Set struct {
	blocks [][]string // in order, each sorted and not empty
	len    int
}

// New returns a set of the given names, which must be sorted and distinct. It retains the slice.
func New(names []string) Set {
	return Set{slices.Collect(slices.Chunk(names, blockSize)), len(names)}
}

// find returns the position of name, or where it would be inserted. The set must not be empty.
func (s *Set) find(name string) (block, i int, found bool) {
	block = sort.Search(len(s.blocks)-1, func(b int) bool { return s.blocks[b+1][0] > name })
	i, found = slices.BinarySearch(s.blocks[block], name)
	return block, i, found
}

// Add adds a name, unless it is in the set.
func (s *Set) Add(name string) {
	if s.len == 0 {
		*s = New([]string{name})
		return
	}
	b, i, found := s.find(name)
	if found {
		return
	}
	s.len++
	block := slices.Insert(s.blocks[b], i, name)
	s.blocks[b] = block
	if len(block) == 2*blockSize {
		s.blocks = slices.Replace(s.blocks, b, b+1, slices.Clone(block[:blockSize]), slices.Clone(block[blockSize:]))
	}
}

// Remove removes a name, which must be in the set.
func (s *Set) Remove(name string) {
	b, i, _ := s.find(name)
	s.len--
	if s.blocks[b] = slices.Delete(s.blocks[b], i, i+1); len(s.blocks[b]) == 0 {
		s.blocks = slices.Delete(s.blocks, b, b+1)
	}
}

// Len returns the number of names.
func (s *Set) Len() int { return s.len }

// From yields the names in order, starting with the first that is not less than start. The set must not change meanwhile.
func (s *Set) From(start string) iter.Seq[string] {
	return func(yield func(string) bool) {
		if s.len == 0 {
			return
		}
		for b, i, _ := s.find(start); b < len(s.blocks); b, i = b+1, 0 {
			for _, name := range s.blocks[b][i:] {
				if !yield(name) {
					return
				}
			}
		}
	}
}

// RangeFrom returns up to n names, starting with the first that is not less than start.
func (s *Set) RangeFrom(start string, n int) []string {
	names := make([]string, 0, min(n, s.len))
	for name := range s.From(start) {
		if len(names) == n {
			break
		}
		names = append(names, name)
	}
	return names
}
