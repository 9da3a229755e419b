// Package link defines the link, which is the connection between a client and a replica. It is not part of the public API.
package link

import (
	"context"
)

// A Stream carries frames between a client and a replica, whole and in order. At most one Send and one Receive may be
// in progress at a time. The caller owns the slice that Receive returns.
type Stream interface {
	Send(frame []byte) error
	Receive() ([]byte, error)
	Close() // unblocks the calls in progress
}

// Dial connects to a replica. Successive calls go to different replicas where possible.
type Dial func(ctx context.Context) (Stream, error)

// An Identity makes a client resumable: a later process with the same identity takes over its sessions. It holds the
// client's stored state, and the callbacks that manage the storage.
type Identity struct {
	Secret  []byte // identifies the client; has the length of a SHA-256 sum
	Release func() // unlocks the storage, such as an identity file, after the client has closed; may be nil

	// Cluster is an opaque record of which cluster the client belongs to. It is the value that this process or an
	// earlier one last passed to Remember, and may be nil.
	Cluster []byte
	// Remember stores a new value of Cluster for later processes. It may be nil.
	Remember func(cluster []byte) error
}

// A Route describes how a client reaches its cluster. Only Dial is required.
type Route struct {
	Dial Dial
	// NewDialSlot returns a function like Dial for the links to one slot (shard) of the in-memory fast tier. It must not block.
	// Each such function rotates through the addresses separately. Links reconnect at the same time, so in a shared rotation
	// one of them may get a faulty replica on each of its turns. If NewDialSlot is nil, the slots share Dial.
	NewDialSlot func() Dial
	// Addresses returns the number of addresses, which is how many consecutive Dial calls it takes to try them all.
	Addresses func() int
	Cluster   string    // the name that the cluster must have; "" for any
	Identity  *Identity // nil if the client is not resumable
}

// A NoReplicaError is the error of a Dial that has reached an instance (Options.Discover) which hosts no replica, although
// its cluster is running. Like a welcome, it tells the client which cluster the address leads to.
type NoReplicaError struct {
	Cluster   string // name
	ClusterID string // in hex
}

func (e *NoReplicaError) Error() string { return "this instance hosts no replica: at most five do" }
