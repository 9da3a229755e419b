//go:build unix

package testenv

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// packageDir is read at startup, since a test may change the working directory.
var packageDir, _ = os.Getwd()

// lockCheckout locks the checkout's top directory until t ends. That leaves no file behind, and the kernel releases
// the lock of a test binary that dies.
func lockCheckout(t testing.TB) {
	t.Helper()
	dir, err := os.Open(checkoutDir())
	require.NoError(t, err)
	t.Cleanup(func() { _ = dir.Close() })
	for {
		if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); !errors.Is(err, unix.EINTR) {
			require.NoError(t, err)
			return
		}
	}
}

func checkoutDir() string {
	for dir := packageDir; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.work")); err == nil {
			return dir
		}
	}
	return packageDir
}
