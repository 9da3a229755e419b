package wire

import "encoding/binary"

// An Identity tells a cluster from all others, including those of the same name. It is zero until the
// first Identify is applied, and never changes after that.
type Identity struct {
	ID     [16]byte // random
	Parent [16]byte // the ID of the cluster whose backup was restored; zero for none
}

func (w writer) identity(id Identity) {
	w.storage(id.ID)
	w.storage(id.Parent)
}

func (r *reader) identity() (id Identity) {
	for _, half := range [][]byte{id.ID[:8], id.ID[8:], id.Parent[:8], id.Parent[8:]} {
		binary.BigEndian.PutUint64(half, r.uint())
	}
	return id
}
