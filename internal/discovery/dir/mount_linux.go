package dir

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// MountID identifies the mounted file system that holds a directory, within one boot. While the ID stays the same, no
// rename on that file system has been undone. MountID returns "" where it cannot promise that. It changes the
// directory's modification time. See "The cache ID" in docs/design/storage.md.
func MountID(dir string) string {
	var system unix.Utsname
	var volume unix.Statfs_t
	var file unix.Stat_t
	if unix.Uname(&system) != nil || unix.Statfs(dir, &volume) != nil || unix.Stat(dir, &file) != nil {
		return ""
	}
	// ext4 without a journal notices a failed write of metadata only at the next change of metadata.
	if os.Chtimes(dir, time.Time{}, time.Now()) != nil {
		return ""
	}
	device := uint64(file.Dev)
	m := mount{
		kernel: unix.ByteSliceToString(system.Release[:]),
		magic:  uint32(volume.Type),
		device: fmt.Sprintf("%d:%d", unix.Major(device), unix.Minor(device)),
	}
	return m.id("/sys")
}

// A mount describes a mounted file system.
type mount struct {
	kernel string // the release of Linux
	magic  uint32 // the type of the file system
	device string // major:minor
}

// id returns the result of MountID. sys is where sysfs is mounted.
func (m mount) id(sys string) string {
	if !isRecentKernel(m.kernel) {
		return ""
	}
	switch m.magic {
	case unix.TMPFS_MAGIC: // its files end with the mount
		return "tmpfs"
	case unix.XFS_SUPER_MAGIC:
		if _, inode := m.sysfsEntry(sys, "xfs"); inode != 0 {
			return fmt.Sprint("xfs ", inode)
		}
	case unix.EXT4_SUPER_MAGIC:
		path, inode := m.sysfsEntry(sys, "ext4")
		if inode == 0 {
			return ""
		}
		if errorCount, err := os.ReadFile(filepath.Join(path, "errors_count")); err == nil {
			return fmt.Sprint("ext4 ", inode, " ", strings.TrimSpace(string(errorCount)))
		}
	}
	return ""
}

// sysfsEntry returns the directory that a driver has created when it mounted the file system, and its inode number. The
// number is 0 if there is no such directory. Sysfs counts its inodes upward, so a later mount gets another number.
func (m mount) sysfsEntry(sys, driver string) (path string, inode uint64) {
	device, err := os.Readlink(filepath.Join(sys, "dev", "block", m.device))
	if err != nil {
		return "", 0
	}
	path = filepath.Join(sys, "fs", driver, filepath.Base(device))
	inode, _ = lstat(path)
	return path, inode
}

// isRecentKernel reports whether release is Linux 5.10 or later. Older kernels may reuse an inode number of sysfs, or
// miss a failed write of ext4's metadata.
func isRecentKernel(release string) bool {
	var major, minor int
	_, _ = fmt.Sscanf(release, "%d.%d", &major, &minor) // an unknown release counts as 0.0
	if major == 5 {
		return minor >= 10
	}
	return major > 5
}
