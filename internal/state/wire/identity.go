package wire

import "encoding/binary"

// An Identity distinguishes a cluster from all others, including those with the same name. It is zero until the first
// Identify command is applied, and never changes afterwards.
type Identity struct {
	ID     [16]byte // random
	Parent [16]byte // ID of the cluster whose backup was restored, or zero
}

func (w writer) identity(id Identity) {
	w.key(id.ID)
	w.key(id.Parent)
}

func (r *reader) identity() (id Identity) {
	for _, half := range [][]byte{id.ID[:8], id.ID[8:], id.Parent[:8], id.Parent[8:]} {
		binary.BigEndian.PutUint64(half, r.uint())
	}
	return id
}
