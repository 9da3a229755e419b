package once

import (
	"strconv"

	"github.com/quorumlock/quorumlock"
	"github.com/quorumlock/quorumlock/internal/pkg/check"
)

// Quote quotes the name of a job or a lock for an error message. It cuts a name that is too long to be valid.
func Quote(name string) string {
	if len(name) > quorumlock.MaxNameLen {
		return check.Quote(name)
	}
	return strconv.Quote(name)
}
