//go:build unix

package discovery

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWhatIsPutBackIsNotResumed(t *testing.T) {
	runInBubble(t, "a record that was erased", func(t *testing.T, f *fixture) {
		a := newRestartable(f)
		path := filepath.Join(a.dir, recordName)
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		require.NoError(t, a.eraseRecord())
		require.NoError(t, os.WriteFile(path, text, 0o600))
		require.False(t, a.restart(0).resumes(1, 2))
	})
}
