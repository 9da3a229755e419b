//go:build unix

package dir

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// isOwn reports whether a file belongs to this process's user. Another user could put a link in place of the lock file.
func isOwn(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(stat.Uid) == os.Getuid()
}

// lstat returns a file's inode and change time, or zeros after an error.
func lstat(path string) (inode uint64, changed time.Time) {
	var stat unix.Stat_t
	if unix.Lstat(path, &stat) != nil {
		return 0, time.Time{}
	}
	return stat.Ino, time.Unix(int64(stat.Ctim.Sec), int64(stat.Ctim.Nsec))
}

// createEmpty creates an empty file, also if the process has no free descriptor.
func createEmpty(path string) error {
	err := os.WriteFile(path, nil, 0o600)
	if errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE) {
		_ = os.Remove(path) // a crash may have left it
		return os.NewSyscallError("mknod", unix.Mknod(path, unix.S_IFREG|0o600, 0))
	}
	return err
}
