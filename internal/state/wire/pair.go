package wire

import "encoding/binary"

// MaxPairs is how many replica ids can be bound to a storage; the log takes no more.
const MaxPairs = 1 << 16

// Paired is a replica id and the storage that it belongs to: the random number that a
// replica's directory was given at its first start.
type Paired struct {
	Replica uint64
	Storage [16]byte
}

func (w writer) storage(s [16]byte) {
	w.uint(binary.BigEndian.Uint64(s[:8]))
	w.uint(binary.BigEndian.Uint64(s[8:]))
}

func (r *reader) storage() (s [16]byte) {
	binary.BigEndian.PutUint64(s[:8], r.uint())
	binary.BigEndian.PutUint64(s[8:], r.uint())
	if r.err == nil && s == [16]byte{} {
		r.fail("storage 0")
	}
	return s
}

func (w writer) pairs(pairs []Paired) {
	w.array(len(pairs))
	for _, p := range pairs {
		w.array(3)
		w.uint(p.Replica)
		w.storage(p.Storage)
	}
}

func (r *reader) pairs() (pairs []Paired) {
	n := r.arrayLen(MaxPairs, "pairs")
	for i := 0; i < n && r.err == nil; i++ {
		r.array(3, "pair")
		p := Paired{Replica: r.uint(), Storage: r.storage()}
		if r.err == nil && (p.Replica == 0 || i > 0 && p.Replica <= pairs[i-1].Replica) {
			r.fail("pair of replica %d out of order", p.Replica)
		}
		pairs = append(pairs, p)
	}
	return pairs
}
