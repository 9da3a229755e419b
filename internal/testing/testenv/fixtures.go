package testenv

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// InFile writes a backup to a temporary file, and returns its path.
func InFile(t testing.TB, backup []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "quorumlock.backup")
	require.NoError(t, os.WriteFile(path, backup, 0o600))
	return path
}

// A BrokenWriter fails every write with Err.
type BrokenWriter struct{ Err error }

func (w BrokenWriter) Write([]byte) (int, error) { return 0, w.Err }
