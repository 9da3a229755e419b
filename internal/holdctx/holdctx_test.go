package holdctx

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

func TestJoinLossReportsAReturnedCauseOnce(t *testing.T) {
	lost := fmt.Errorf("lock %q: %w", "job", errs.ErrSessionExpired)
	returned := fmt.Errorf("pay: %w", lost)
	require.Same(t, returned, JoinLoss(t.Context(), returned, lost))

	joined := JoinLoss(t.Context(), context.Canceled, lost)
	require.ErrorIs(t, joined, context.Canceled)
	require.ErrorIs(t, joined, lost)
}
