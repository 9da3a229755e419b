//go:build unix

package testenv

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// OtherUser is a user ID that no test runs as.
const OtherUser = 54321

// ClearUmask gives new files all the permissions that their creator asks for, until the test ends. The test cannot be parallel.
func ClearUmask(t testing.TB) {
	t.Setenv("TEST_UMASK", "0") // only to reject a parallel test
	former := syscall.Umask(0)
	t.Cleanup(func() { syscall.Umask(former) })
}

// SharedDir returns a new directory with the mode of /tmp.
func SharedDir(t testing.TB) string {
	dir := t.TempDir()
	require.NoError(t, os.Chmod(dir, fs.ModeSticky|0o777))
	return dir
}

// GiveAway makes OtherUser the owner of a file, a directory or a link. It skips the test unless this process is root's.
func GiveAway(t testing.TB, path string) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give a file to another user")
	}
	require.NoError(t, os.Lchown(path, OtherUser, OtherUser))
}

// Mode returns the mode of a file without its type.
func Mode(t testing.TB, path string) fs.FileMode {
	t.Helper()
	info, err := os.Stat(path)
	require.NoError(t, err)
	return info.Mode() &^ fs.ModeType
}

// RequirePrivateEntries requires that dir has entries, and that only their owner may use them.
func RequirePrivateEntries(t testing.TB, dir string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.NotEmpty(t, entries, dir)
	for _, entry := range entries {
		if info, err := entry.Info(); !os.IsNotExist(err) { // a running process has temporary files
			require.NoError(t, err)
			require.Zero(t, info.Mode()&0o077, "%s has the mode %v", filepath.Join(dir, entry.Name()), info.Mode())
		}
	}
}
