package sessions

import (
	"cmp"
	"strconv"
)

// Processes without a replica, the clients, have numbers of their own, which no new replica may have as its id. A float64 holds
// each of them.
const (
	FirstClient = 1 << 32
	LastClient  = 1<<53 - 1
)

// IsClient reports whether the process that an ID, a holder or a waiter names as its replica is a client: a
// process without a replica. It goes by the number alone, so it also reports true for a replica that took an
// id in this range before the range was reserved. Process.TTL tells the two apart.
func IsClient(replica uint64) bool { return replica >= FirstClient && replica <= LastClient }

// An ID identifies a session. It is unique in the cluster and never reused. The zero ID
// identifies none.
type ID struct {
	Replica uint64 // the replica in whose process the session lives, or the number of a client: see IsClient
	Epoch   uint64 // the incarnation of that process, which grows at each start
	Seq     uint64 // the number of the session in that incarnation, from 1
}

// IsZero reports whether id names no session.
func (id ID) IsZero() bool { return id == ID{} }

// String returns replica.epoch.seq, as in "3.1.2".
func (id ID) String() string {
	b := make([]byte, 0, 24)
	b = strconv.AppendUint(b, id.Replica, 10)
	b = append(b, '.')
	b = strconv.AppendUint(b, id.Epoch, 10)
	b = append(b, '.')
	b = strconv.AppendUint(b, id.Seq, 10)
	return string(b)
}

// Compare orders ids by replica, epoch and sequence. It returns -1, 0 or 1.
func (id ID) Compare(other ID) int {
	return cmp.Or(
		cmp.Compare(id.Replica, other.Replica),
		cmp.Compare(id.Epoch, other.Epoch),
		cmp.Compare(id.Seq, other.Seq),
	)
}
