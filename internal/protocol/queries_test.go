package protocol

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/state/wire"
)

// A server keeps a query while it awaits Authorize, so no string may keep a whole frame alive.
func TestTruncateStringsCutsEveryString(t *testing.T) {
	long := strings.Repeat("x", 1<<16)
	cut := long[:wire.MaxName+1]
	require.Equal(t, Query{Kind: cut, Name: cut, Prefix: cut, After: cut}, Query{Kind: long, Name: long, Prefix: long, After: long}.TruncateStrings())
}
