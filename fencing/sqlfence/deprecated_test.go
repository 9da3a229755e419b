package sqlfence

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDeprecatedWithTable(t *testing.T) {
	f, err := New(SQLite, WithTable("tokens_of_payouts"))
	require.NoError(t, err)
	require.Contains(t, f.Schema(), "tokens_of_payouts")
}
