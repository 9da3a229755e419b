package node

import (
	"fmt"
	"maps"
	"slices"

	"github.com/quorumlock/quorumlock/internal/cluster/health"
	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// firstUnreachable returns the name and the error of the first replica whose error matches, or a nil error.
func firstUnreachable(unreachable map[uint64]error, matches func(error) bool) (name string, err error) {
	for _, id := range slices.Sorted(maps.Keys(unreachable)) {
		if matches(unreachable[id]) {
			return fmt.Sprint("replica ", id), unreachable[id]
		}
	}
	return "", nil
}

// mismatchWarning names a replica whose Secrets or TLS do not match those of this one, or returns "".
func mismatchWarning(unreachable map[uint64]error) string {
	name, err := firstUnreachable(unreachable, func(err error) bool { return peer.MismatchOf(err) != 0 })
	if err == nil {
		return ""
	}
	return health.DescribeMismatch(peer.MismatchOf(err), name)
}
