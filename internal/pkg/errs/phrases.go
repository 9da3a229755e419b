package errs

import (
	"fmt"

	"github.com/quorumlock/quorumlock/sessions"
)

// ProcessName says which process a number stands for.
func ProcessName(replica uint64) string {
	if sessions.IsClient(replica) {
		return fmt.Sprintf("client %d", replica)
	}
	return fmt.Sprintf("replica %d", replica)
}

// QuotaScope says what a quota applies to.
func QuotaScope(prefix string, perSession bool) string {
	of := "all names"
	if prefix != "" {
		of = fmt.Sprintf("names that begin with %q", prefix)
	}
	if perSession {
		of += ", per session"
	}
	return of
}
