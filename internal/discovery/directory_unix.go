//go:build unix

package discovery

import (
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// isOwn reports whether a file belongs to this process's user. Another user could put a link in place of the lock file.
func isOwn(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(stat.Uid) == os.Getuid()
}

// fileVersion returns a file's inode and change time, which no copy can preserve, or "" after an error.
func fileVersion(path string) string {
	var stat unix.Stat_t
	if unix.Lstat(path, &stat) != nil {
		return ""
	}
	return fmt.Sprintf("%d/%d.%09d", stat.Ino, stat.Ctim.Sec, stat.Ctim.Nsec)
}
