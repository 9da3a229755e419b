package machine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

// Every cause that a watcher is told comes over a link as it is.
func TestCausesOverALink(t *testing.T) {
	for _, err := range []error{errs.ErrSessionExpired, errs.ErrSessionClosed, errs.ErrMaxHold, errs.ErrPermits, errs.ErrQueueFull, errs.ErrNoWaiter} {
		cause, note := CauseForError(err)
		require.Equal(t, err, ErrorOf(cause))
		require.Empty(t, note)
	}
	cause, _ := CauseForError(nil)
	require.Zero(t, cause)
}
