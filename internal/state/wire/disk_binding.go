package wire

import "encoding/binary"

// MaxDiskBindings is the maximum number of replica IDs that can be bound to a disk. Further bindings are ignored.
const MaxDiskBindings = 1 << 16

// A DiskBinding ties a replica ID to a disk ID, the random number that a replica's data directory gets at first start.
type DiskBinding struct {
	Replica uint64
	DiskID  [16]byte
}

// diskBindingFields counts the replica ID and the two halves of the disk ID.
const diskBindingFields = 3

// id128 writes a 16-byte value, such as a disk ID, as two integers.
func (w writer) id128(s [16]byte) {
	w.uint(binary.BigEndian.Uint64(s[:8]))
	w.uint(binary.BigEndian.Uint64(s[8:]))
}

// nonzeroID128 reads a 16-byte value, which must not be zero.
func (r *reader) nonzeroID128() (s [16]byte) {
	binary.BigEndian.PutUint64(s[:8], r.uint())
	binary.BigEndian.PutUint64(s[8:], r.uint())
	if r.err == nil && s == [16]byte{} {
		r.fail("128-bit ID is zero")
	}
	return s
}

func (e encoder) diskBindings(all []DiskBinding) {
	e.array(len(all))
	for _, b := range all {
		e.array(diskBindingFields)
		e.uint(b.Replica)
		e.shared(func(w writer) { w.id128(b.DiskID) })
	}
}

func (d decoder) diskBindings() []DiskBinding {
	return decodeList(d, MaxDiskBindings, diskBindingFields, "disk binding", func(prev *DiskBinding) DiskBinding {
		b := DiskBinding{Replica: d.uint(), DiskID: d.src.nonzeroID128()}
		isOutOfOrder := prev != nil && b.Replica <= prev.Replica
		if b.Replica == 0 || isOutOfOrder {
			d.fail("disk binding of replica %d: the ID is 0 or out of order", b.Replica)
		}
		return b
	})
}
