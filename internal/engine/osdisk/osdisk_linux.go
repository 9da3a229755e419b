package osdisk

import (
	"errors"
	"os"
	"syscall"

	"github.com/lni/vfs"
)

// FS is the operating system's file system. The result of its OpenDir is a Renamer.
var FS vfs.FS = linuxFS{vfs.Default}

type linuxFS struct{ vfs.FS }

// OpenDir implements vfs.FS.
func (linuxFS) OpenDir(name string) (vfs.File, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	return directory{f}, nil
}

type directory struct{ *os.File }

// Rename implements Renamer. It must not run at the same time as Close.
func (d directory) Rename(from, to string) error {
	fd := int(d.Fd())
	for {
		err := syscall.Renameat(fd, from, fd, to)
		if err == nil {
			return nil
		}
		if !errors.Is(err, syscall.EINTR) {
			return &os.LinkError{Op: "rename in " + d.Name(), Old: from, New: to, Err: err}
		}
	}
}
