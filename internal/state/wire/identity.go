package wire

import "encoding/binary"

// A ClusterIdentity distinguishes a cluster from all others, including those with the same name. It is zero until the
// first SetClusterID command is applied, and never changes afterwards.
type ClusterIdentity struct {
	ID     [16]byte // random
	Parent [16]byte // ID of the cluster whose backup was restored, or zero
}

func (w writer) identity(id ClusterIdentity) {
	w.id128(id.ID)
	w.id128(id.Parent)
}

// identity reads the two IDs, each of which is stored as two integers. Either may be zero.
func (r *reader) identity() (id ClusterIdentity) {
	for _, half := range [][]byte{id.ID[:8], id.ID[8:], id.Parent[:8], id.Parent[8:]} {
		binary.BigEndian.PutUint64(half, r.uint())
	}
	return id
}
