//go:build unix

package discovery

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/quorumlock/quorumlock/internal/discovery/dir"
)

func TestWhatIsPutBackIsNotResumed(t *testing.T) {
	runInBubble(t, "a record that was erased", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		path := filepath.Join(a.dir, dir.RecordName)
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		require.NoError(t, a.eraseRecord(a.Uptime()))
		require.NoError(t, os.WriteFile(path, text, 0o600))
		require.False(t, a.restart(0).resumes(1, 2))
	})
	runInBubble(t, "a replica, while the process waits for proof", func(t *testing.T, f *fixture) {
		a, copied := newRestartable(f), filepath.Join(t.TempDir(), "copy")
		path := filepath.Join(a.dir, dir.ReplicaDirName)
		require.NoError(t, os.CopyFS(copied, os.DirFS(path)))
		require.True(t, a.restart(time.Minute).report().Resuming)
		require.NoError(t, os.RemoveAll(path))
		require.NoError(t, os.Rename(copied, path))
		require.False(t, a.resumes(1, 2))
	})
}
