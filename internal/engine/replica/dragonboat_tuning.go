package replica

import _ "unsafe" // for go:linkname

// This file overrides four of dragonboat's private settings with go:linkname, to save memory and allocations.
// Dragonboat has no API for them; at most it reads them from a file in the program's working directory.
//
// proposalQueueLen and receiveQueueLen are the capacities of each group's queues for proposals and for incoming Raft
// messages. The defaults suit a server with many clients, and cost about 900 KB per group. Here little is in flight at
// a time: a few batches of commands and one session renewal per process, and the Raft messages for them. If a queue
// does fill up, the proposal or message is dropped and retried.

//go:linkname proposalQueueLen github.com/lni/dragonboat/v4.incomingProposalsMaxLen
var proposalQueueLen uint64

//go:linkname receiveQueueLen github.com/lni/dragonboat/v4.receiveQueueLen
var receiveQueueLen uint64

// entrySliceSize is the capacity of the slice that holds unapplied entries, and minEntrySliceSize is the free capacity
// below which dragonboat reallocates it. With the defaults, it allocates room for 512 entries (46 KB) almost every time
// that the slice is emptied. In the benchmark, 64 callers make about a tenth more pairs with the smaller slice.

//go:linkname entrySliceSize github.com/lni/dragonboat/v4/internal/raft.entrySliceSize
var entrySliceSize uint64

//go:linkname minEntrySliceSize github.com/lni/dragonboat/v4/internal/raft.minEntrySliceSize
var minEntrySliceSize uint64

func init() {
	proposalQueueLen, receiveQueueLen = 256, 256
	entrySliceSize, minEntrySliceSize = 16, 4
}
