package node

import (
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// mismatchWarning names a replica whose Secrets or TLS do not match those of this one, or returns "".
func mismatchWarning(unreachable map[uint64]error) string {
	for _, id := range slices.Sorted(maps.Keys(unreachable)) {
		if m := peer.MismatchOf(unreachable[id]); m != 0 {
			return health.DescribeMismatch(m, fmt.Sprint("replica ", id))
		}
	}
	return ""
}
