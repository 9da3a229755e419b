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

// SkipSlow leaves a test out under -short.
func SkipSlow(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("too slow for -short")
	}
}

// SkipRealTime is SkipSlow for a test that mostly waits. The race detector adds little to that, so it still runs the test.
func SkipRealTime(t *testing.T) {
	t.Helper()
	if !Race {
		SkipSlow(t)
	}
}

// A BrokenWriter fails every write with Err.
type BrokenWriter struct{ Err error }

func (w BrokenWriter) Write([]byte) (int, error) { return 0, w.Err }
