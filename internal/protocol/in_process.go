package protocol

import "github.com/quorumlock/quorumlock/internal/state/wire"

// An InProcessServer is the end of a link in the same process as its client. It takes entries without their encoding.
type InProcessServer interface {
	// ApplyEntry applies an entry. It takes a value, since a pointer would escape to the heap.
	ApplyEntry(group int, e wire.Entry)
}

// An InProcessClient is the client of an InProcessServer. It takes notices without their encoding.
type InProcessClient interface {
	ApplyNotices(notices []wire.Notice)
}
