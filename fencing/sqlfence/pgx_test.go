package sqlfence

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

var errClosed = errors.New("closed")

// A misreadTx fails three queries with the text of a retry, and then breaks. PostgreSQL accepts an empty query.
type misreadTx struct{ calls int }

func (tx *misreadTx) Exec(_ context.Context, sql string, _ ...any) (int, error) {
	tx.calls++
	if sql == "" {
		return 0, nil
	}
	if tx.calls > 3 {
		return 0, errClosed
	}
	return 0, errors.New(waitedLong)
}
func (*misreadTx) Commit(context.Context) error   { return nil }
func (*misreadTx) Rollback(context.Context) error { return nil }

func TestAMisreadErrorAdmitsNothing(t *testing.T) {
	f, err := New(PostgreSQL)
	require.NoError(t, err)
	require.ErrorIs(t, AdmitPgx(t.Context(), f, new(misreadTx), "a", 1), errClosed)
}
