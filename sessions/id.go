package sessions

import (
	"cmp"
	"strconv"
)

// FirstClient and LastClient bound the numbers of clients, which are processes without a replica. A new replica must
// not have an ID in this range. Every client number fits exactly in a float64.
const (
	FirstClient = 1 << 32
	LastClient  = 1<<53 - 1
)

// IsClient reports whether the Replica field of an ID, a holder or a waiter refers to a client: a process without a
// replica. It checks only the number, so it also returns true for a replica that took an ID in the client range before
// the range was reserved. To tell the two apart, look up the process with [Registry.Process]: only a client has a TTL.
func IsClient(replica uint64) bool { return replica >= FirstClient && replica <= LastClient }

// An ID identifies a session. It is unique in the cluster and never reused. The zero ID means no session.
type ID struct {
	Replica uint64 // the process that owns the session: a replica ID or a client number; see IsClient
	Epoch   uint64 // the incarnation of that process, which increases at each start
	Seq     uint64 // the session number within that incarnation, starting at 1
}

// IsZero reports whether id is the zero ID.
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

// Compare orders IDs by replica, epoch and sequence number. It returns -1, 0 or 1.
func (id ID) Compare(other ID) int {
	return cmp.Or(
		cmp.Compare(id.Replica, other.Replica),
		cmp.Compare(id.Epoch, other.Epoch),
		cmp.Compare(id.Seq, other.Seq),
	)
}
