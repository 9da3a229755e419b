package queue

import "math/bits"

// A permitSet allocates the permits of a counted lock (a semaphore). Each permit has an index, starting at 0.
type permitSet struct {
	used  bitmap // bit i is set if permit i is taken
	full  bitmap // bit i is set if used[i] is all ones, so that a search skips 64*64 taken permits at a time
	taken uint32 // number of permits taken
}

// take marks the n lowest free permits as taken and returns their indexes.
func (s *permitSet) take(n uint32) []uint32 {
	got := make([]uint32, n)
	for k := range got {
		got[k] = s.used.firstZero(s.full.firstZero(0))
		s.set(got[k])
	}
	return got
}

// mark marks the given permits as taken and reports whether they were all free.
func (s *permitSet) mark(indexes []uint32) bool {
	for _, k := range indexes {
		if s.used.has(k) {
			return false
		}
		s.set(k)
	}
	return true
}

func (s *permitSet) set(k uint32) {
	s.used.set(k)
	if s.used[k/64] == ^uint64(0) {
		s.full.set(k / 64)
	}
	s.taken++
}

func (s *permitSet) free(indexes []uint32) {
	for _, k := range indexes {
		s.used.clear(k)
		s.full.clear(k / 64)
	}
	s.taken -= uint32(len(indexes))
}

// A bitmap grows as bits are set. Bits beyond its end are zero.
type bitmap []uint64

func (b bitmap) has(k uint32) bool { return int(k/64) < len(b) && b[k/64]&(1<<(k%64)) != 0 }

func (b *bitmap) set(k uint32) {
	for int(k/64) >= len(*b) {
		*b = append(*b, 0)
	}
	(*b)[k/64] |= 1 << (k % 64)
}

func (b bitmap) clear(k uint32) {
	if int(k/64) < len(b) {
		b[k/64] &^= 1 << (k % 64)
	}
}

// firstZero returns the index of the lowest zero bit in the given word or a later one.
func (b bitmap) firstZero(word uint32) uint32 {
	for ; int(word) < len(b); word++ {
		if b[word] != ^uint64(0) {
			return word*64 + uint32(bits.TrailingZeros64(^b[word]))
		}
	}
	return word * 64
}
