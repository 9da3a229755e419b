package quorumlock

import (
	"fmt"

	"github.com/quorumlock/quorumlock/sessions"
)

// processName says which process a number stands for.
func processName(replica uint64) string {
	if sessions.IsClient(replica) {
		return fmt.Sprintf("client %d", replica)
	}
	return fmt.Sprintf("replica %d", replica)
}
