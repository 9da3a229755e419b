package wire

import "encoding/binary"

// MaxDiskBindings is the maximum number of replica IDs that can be bound to a disk. Further bindings are ignored.
const MaxDiskBindings = 1 << 16

// A DiskBinding ties a replica ID to a disk ID, the random number that a replica's data directory gets at first start.
type DiskBinding struct {
	Replica uint64
	DiskID  [16]byte
}

// key writes a 16-byte value, such as a disk ID or a client key, as two integers.
func (w writer) key(s [16]byte) {
	w.uint(binary.BigEndian.Uint64(s[:8]))
	w.uint(binary.BigEndian.Uint64(s[8:]))
}

// key reads a 16-byte value, which must not be zero.
func (r *reader) key() (s [16]byte) {
	binary.BigEndian.PutUint64(s[:8], r.uint())
	binary.BigEndian.PutUint64(s[8:], r.uint())
	if r.err == nil && s == [16]byte{} {
		r.fail("storage 0")
	}
	return s
}

func (w writer) diskBindings(all []DiskBinding) {
	writeList(w, all, 3, func(b DiskBinding) {
		w.uint(b.Replica)
		w.key(b.DiskID)
	})
}

func (r *reader) diskBindings() []DiskBinding {
	return readList(r, MaxDiskBindings, 3, "pair", func(prev *DiskBinding) DiskBinding {
		b := DiskBinding{Replica: r.uint(), DiskID: r.key()}
		if b.Replica == 0 || prev != nil && b.Replica <= prev.Replica {
			r.fail("pair of replica %d out of order", b.Replica)
		}
		return b
	})
}
