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

//go:linkname engineProposals github.com/lni/dragonboat/v4.incomingProposalsMaxLen
var engineProposals uint64

//go:linkname engineReceived github.com/lni/dragonboat/v4.receiveQueueLen
var engineReceived uint64

// Entries that are not applied yet lie in a slice. Nearly each time that it is emptied, the engine
// makes a new one with room for 512 entries, 46 KB.

//go:linkname engineEntries github.com/lni/dragonboat/v4/internal/raft.entrySliceSize
var engineEntries uint64

//go:linkname engineFree github.com/lni/dragonboat/v4/internal/raft.minEntrySliceSize
var engineFree uint64

// The engine's workers look for new groups now and then, beside being told of them.
//
//go:linkname engineLooks github.com/lni/dragonboat/v4.nodeReloadInterval
var engineLooks time.Duration

func init() {
	engineLooks = time.Second
	engineProposals, engineReceived = 256, 256
	engineEntries, engineFree = 16, 4
}
