package quorumlock

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Every cause that a watcher is told comes over a link as it is.
func TestCausesOverALink(t *testing.T) {
	for _, err := range []error{ErrSessionExpired, ErrSessionClosed, ErrMaxHold, ErrPermits, ErrQueueFull, ErrNoWaiter} {
		why, note := causeOf(err)
		require.Equal(t, err, errorOf(why))
		require.Empty(t, note)
	}
	why, _ := causeOf(nil)
	require.Zero(t, why)
}
