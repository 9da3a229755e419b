package datadir

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"
)

// Arguments of LockFileEx and UnlockFileEx. The locked range is one byte long.
const (
	reserved              = 0
	lengthLow, lengthHigh = 1, 0
)

// lockedByte returns the position of the locked byte, far beyond the end of the file. Locks are mandatory on Windows,
// and other processes must be able to read the file, which contains the lock holder's process ID.
func lockedByte() *windows.Overlapped { return &windows.Overlapped{OffsetHigh: 1} }

// lockFile locks f until unlockFile or the end of the process. It reports false if f is locked already.
func lockFile(f *os.File) (bool, error) {
	const flags = windows.LOCKFILE_EXCLUSIVE_LOCK | windows.LOCKFILE_FAIL_IMMEDIATELY
	err := windows.LockFileEx(windows.Handle(f.Fd()), flags, reserved, lengthLow, lengthHigh, lockedByte())
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return false, nil
	}
	return err == nil, err
}

// unlockFile unlocks and closes f. If f were closed without being unlocked, Windows might be slow to release the lock.
func unlockFile(f *os.File) {
	_ = windows.UnlockFileEx(windows.Handle(f.Fd()), reserved, lengthLow, lengthHigh, lockedByte())
	_ = f.Close()
}
