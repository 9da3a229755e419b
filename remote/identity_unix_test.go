//go:build unix

package remote

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestIdentityFilesArePrivate(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0))
	file := filepath.Join(t.TempDir(), "id")
	id, err := (&Options{IdentityFile: file}).loadIdentity()
	require.NoError(t, err)
	defer id.Release()
	require.NoError(t, id.Remember([]byte("{}")))
	for _, suffix := range []string{"", ".lock", ".cluster"} {
		info, err := os.Stat(file + suffix)
		require.NoError(t, err)
		require.Equal(t, fs.FileMode(0o600), info.Mode(), info.Name())
	}
}

func TestIdentityFileThatAnotherUserHasPlantedIsRefused(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give a file to another user")
	}
	for _, suffix := range []string{"", ".lock", ".cluster"} {
		file := filepath.Join(t.TempDir(), "id")
		require.NoError(t, os.Chmod(filepath.Dir(file), fs.ModeSticky|0o777))
		require.NoError(t, os.WriteFile(file+suffix, []byte("a secret that its author knows"), 0o644))
		require.NoError(t, os.Chown(file+suffix, 54321, 54321))
		_, err := (&Options{IdentityFile: file}).loadIdentity()
		require.ErrorContains(t, err, file+suffix+" belongs to another user")
	}
}
