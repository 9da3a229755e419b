//go:build unix

package private

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// othersAccess has the permissions of a file's group and of everyone else.
const othersAccess = 0o077

// CheckPath returns an error if path leads through a shared directory such as /tmp, and another user has taken the next name
// there. That user could read or replace whatever lies below. The path need not exist, but only its existing part is checked.
func CheckPath(path string) error {
	abs, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	const maxLinks = 40 // as in Linux; the caller's next use of the path reports a loop
	for pending, links := []string{abs}, 0; len(pending) > 0; pending = pending[1:] {
		for name := pending[0]; name != filepath.Dir(name); name = filepath.Dir(name) {
			if err := checkName(name); err != nil {
				return err
			}
			if target, ok := linkTarget(name); ok && links < maxLinks {
				pending = append(pending, target)
				links++
			}
		}
	}
	return nil
}

// checkName is CheckPath for the last element of name. It trusts root and the owner of the shared directory, who could replace
// any name there.
func checkName(name string) error {
	info, err := os.Lstat(name)
	parent, parentErr := os.Stat(filepath.Dir(name))
	if err != nil || parentErr != nil {
		return nil //nolint:nilerr // a missing name is free, and the caller's use of the path reports any other error
	}
	const shared = fs.ModeSticky | 0o002
	if parent.Mode()&shared != shared || slices.Contains([]int{os.Geteuid(), 0, owner(parent)}, owner(info)) {
		return nil
	}
	return fmt.Errorf("%s belongs to another user (%d), and anyone may create names in %s: choose another path", name, owner(info), filepath.Dir(name))
}

// linkTarget returns the absolute path to which name points, if it is a symbolic link.
func linkTarget(name string) (target string, ok bool) {
	target, err := os.Readlink(name)
	if err != nil || filepath.IsAbs(target) {
		return target, err == nil
	}
	dir, err := filepath.EvalSymlinks(filepath.Dir(name))
	return filepath.Join(dir, target), err == nil
}

// Restrict makes a file or directory of this user inaccessible to others. It follows no link. It reports no error, since a
// volume that refuses the change must still be usable.
func Restrict(path string) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && owner(info) == os.Geteuid() && info.Mode()&othersAccess != 0 {
		_ = f.Chmod(info.Mode() &^ othersAccess)
	}
}

// RestrictIfDedicated is Restrict for a directory that the user has named, which may be a link. It leaves the directory alone
// if others may need it: if it is the root of a file system, is sticky like /tmp, or has an entry for which isOwnEntry is false.
func RestrictIfDedicated(dir string, isOwnEntry func(name string) bool) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return
	}
	info, err := os.Stat(dir)
	parent, parentErr := os.Stat(filepath.Join(dir, ".."))
	if err != nil || parentErr != nil {
		return
	}
	if isMountPoint := stat(info).Dev != stat(parent).Dev; isMountPoint || info.Mode()&fs.ModeSticky != 0 {
		return
	}
	entries, err := os.ReadDir(dir)
	if err == nil && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !isOwnEntry(e.Name()) }) {
		Restrict(dir)
	}
}

func stat(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }

func owner(info fs.FileInfo) int { return int(stat(info).Uid) }
