package raftlog

import (
	"errors"
	"syscall"

	"github.com/lni/vfs"
)

// syncData makes the data and size of f durable with fdatasync. Unlike fsync, it skips the modification time, which
// would cost an extra disk write per record.
func syncData(f vfs.File) error {
	file, ok := f.(interface{ Fd() uintptr })
	if !ok {
		return f.Sync() // an in-memory file in tests
	}
	for {
		// Retry on EINTR, as os.File.Sync does.
		if err := syscall.Fdatasync(int(file.Fd())); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}
