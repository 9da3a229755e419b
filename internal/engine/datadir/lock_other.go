//go:build !unix && !windows

package datadir

import (
	"errors"
	"os"
)

// lockFile always fails on this system. Without a file lock, two processes could run the same replica.
func lockFile(*os.File) (bool, error) {
	return false, errors.New("files cannot be locked on this system")
}

func unlockFile(f *os.File) { _ = f.Close() }
