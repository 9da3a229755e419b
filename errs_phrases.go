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

// quotaScope says what a quota applies to.
func quotaScope(prefix string, perSession bool) string {
	of := "all names"
	if prefix != "" {
		of = fmt.Sprintf("names that begin with %q", prefix)
	}
	if perSession {
		of += ", per session"
	}
	return of
}
