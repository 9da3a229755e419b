package locktype

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/pkg/errs"
)

func TestQuotaErrorSaysWhatTheRuleIs(t *testing.T) {
	err := fmt.Errorf("wrapped: %w", &QuotaError{Quota: Quota{Prefix: "a", Rate: 0.5}, Bound: QuotaRate, Names: 2})
	require.True(t, errors.Is(err, errs.ErrQuota))
	require.EqualError(t, err, `wrapped: quorumlock: quota exceeded: 0.5 acquires a second for names that begin with "a": 2 names in one call are never allowed; the limit is 1`)
}
