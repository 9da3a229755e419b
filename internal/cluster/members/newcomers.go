package members

import (
	"slices"
	"sync/atomic"

	"github.com/quorumlock/quorumlock/internal/pkg/proc"
)

// Newcomers is the set of replicas whose instances have not run for long, and so are the likeliest to crash. It is
// empty without discovery. Replicas may disagree about it, so it only orders the candidates for a duty.
type Newcomers struct {
	// SelfSignal is notified at each poll of the health while this replica is a newcomer.
	SelfSignal proc.Broadcast

	ids atomic.Pointer[[]uint64]
}

// Set replaces the set. It does not block.
func (n *Newcomers) Set(ids []uint64) {
	ids = slices.Clone(ids)
	n.ids.Store(&ids)
}

// Contains reports whether a replica, which may be this one, is a newcomer.
func (n *Newcomers) Contains(id uint64) bool {
	ids := n.ids.Load()
	return ids != nil && slices.Contains(*ids, id)
}

// SortLast moves the newcomers to the end of ids, and otherwise preserves the order.
func (n *Newcomers) SortLast(ids []uint64) { sortLast(ids, n.Contains) }

// Exclude deletes the newcomers from ids, like slices.DeleteFunc.
func (n *Newcomers) Exclude(ids []uint64) []uint64 { return slices.DeleteFunc(ids, n.Contains) }
