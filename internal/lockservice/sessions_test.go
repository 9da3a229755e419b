package lockservice

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
	"github.com/quorumlock/quorumlock/internal/state/lockfsm"
)

// A refusal of a hosted session has the text of its cause, and nothing that others have said.
func TestRejectionErrorIsItsCause(t *testing.T) {
	err := &rejectionError{lockfsm.CauseHeld}
	require.ErrorIs(t, err, errs.ErrHeld)
	require.EqualError(t, err, errs.ErrHeld.Error())
}
