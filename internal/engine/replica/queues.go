package replica

import (
	"time"
	_ "unsafe" // for go:linkname
)

// The engine makes two queues for each group that are as long as a server with many
// clients needs them, of some 900 KB together, and has no option for it but a file in the
// working directory of the program. What is under way here at once is little: window
// batches and a renewal of each process, and what Raft says of them. Should a queue be
// full all the same, the proposal or message is lost, and said again.

//go:linkname proposalQueueLen github.com/lni/dragonboat/v4.incomingProposalsMaxLen
var proposalQueueLen uint64

//go:linkname receiveQueueLen github.com/lni/dragonboat/v4.receiveQueueLen
var receiveQueueLen uint64

// Entries that are not applied yet lie in a slice. Nearly each time that it is emptied, the engine
// makes a new one with room for 512 entries, 46 KB.

//go:linkname entrySliceSize github.com/lni/dragonboat/v4/internal/raft.entrySliceSize
var entrySliceSize uint64

//go:linkname minEntrySliceSize github.com/lni/dragonboat/v4/internal/raft.minEntrySliceSize
var minEntrySliceSize uint64

// The engine's workers look for new groups now and then, beside being told of them.
//
//go:linkname nodeReloadInterval github.com/lni/dragonboat/v4.nodeReloadInterval
var nodeReloadInterval time.Duration

func init() {
	nodeReloadInterval = time.Second
	proposalQueueLen, receiveQueueLen = 256, 256
	entrySliceSize, minEntrySliceSize = 16, 4
}
