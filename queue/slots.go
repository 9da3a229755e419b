package queue

import "math/bits"

// slots allocates the permits of a counted lock (a semaphore). Each permit has an index, called its slot.
type slots struct {
	used  bitmap // a bit for each slot
	full  bitmap // a bit for each word of used without a free slot, so that a grant skips 4,096 holders at a time
	taken uint32
}

// take returns the n lowest free slots and marks them as taken.
func (s *slots) take(n uint32) []uint32 {
	got := make([]uint32, n)
	for k := range got {
		got[k] = s.used.firstZero(s.full.firstZero(0))
		s.set(got[k])
	}
	return got
}

// mark marks the given slots as taken and reports whether they were all free.
func (s *slots) mark(which []uint32) bool {
	for _, k := range which {
		if s.used.has(k) {
			return false
		}
		s.set(k)
	}
	return true
}

func (s *slots) set(k uint32) {
	s.used.set(k)
	if s.used[k/64] == ^uint64(0) {
		s.full.set(k / 64)
	}
	s.taken++
}

func (s *slots) free(which []uint32) {
	for _, k := range which {
		s.used.clear(k)
		s.full.clear(k / 64)
	}
	s.taken -= uint32(len(which))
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
