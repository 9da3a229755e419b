package simtest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock"
)

// QuotaError requires that err is the refusal of a quota for that bound, and returns it.
func QuotaError(t *testing.T, err error, bound string) *quorumlock.QuotaError {
	t.Helper()
	require.ErrorIs(t, err, quorumlock.ErrQuota)
	var e *quorumlock.QuotaError
	require.ErrorAs(t, err, &e)
	require.Equal(t, bound, e.Bound, err)
	return e
}
