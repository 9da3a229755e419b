package errs

import (
	"fmt"

	"github.com/quorumlock/quorumlock/sessions"
)

// ProcessName formats the cluster's ID of a process for error messages, as "client N" or "replica N". Clients, which
// are processes without a replica, have their own range of IDs.
func ProcessName(id uint64) string {
	if sessions.IsClient(id) {
		return fmt.Sprintf("client %d", id)
	}
	return fmt.Sprintf("replica %d", id)
}

// QuotaScope describes, for error messages, the lock names that a quota applies to.
func QuotaScope(prefix string, perSession bool) string {
	scope := "all names"
	if prefix != "" {
		scope = fmt.Sprintf("names that begin with %.512q", prefix)
	}
	if perSession {
		scope += ", per session"
	}
	return scope
}
