//go:build unix && !aix && !solaris

package remote

import (
	"os"
	"syscall"
)

// lockFile takes an exclusive advisory lock on f, which lasts until f is closed. It returns an error if another process
// holds the lock.
func lockFile(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) }
