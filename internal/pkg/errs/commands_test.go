package errs

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCommandsQuoteTheirArguments(t *testing.T) {
	require.Equal(t, "quorumlock members replace -reason lost-disk 2 6 '[::1]:7000'", ReplaceCommand(2, 6, "[::1]:7000"))
	require.Equal(t, "quorumlock backup -dir '/a b/it'\\''s;$x' quorumlock.backup", BackupCommand("/a b/it's;$x"))
}
