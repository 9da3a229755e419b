package replica

import (
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/engine/datadir"
)

// A guardedFS passes the errors of the file system for snapshots to a diskGuard. After a failure it leaves the disk
// alone, and discards what is written. Dragonboat calls the other methods only during Open.
type guardedFS struct {
	vfs.FS
	guard *diskGuard
}

// do runs op unless the disk has failed. It returns only the errors that Open or retryFS handle.
func (g guardedFS) do(op func() error) error {
	if !g.guard.started.Load() {
		return op()
	}
	return g.doGuarded(op)
}

func (g guardedFS) doGuarded(op func() error) error {
	if g.guard.hasFailed() {
		return nil
	}
	if err := g.guard.observe(op()); outOfDescriptors(err) {
		return err
	}
	return nil
}

func (g guardedFS) open(mode fs.FileMode, open func() (vfs.File, error)) (vfs.File, error) {
	if !g.guard.started.Load() {
		return open()
	}
	return g.openGuarded(mode, open)
}

func (g guardedFS) openGuarded(mode fs.FileMode, open func() (vfs.File, error)) (vfs.File, error) {
	guarded := &guardedFile{guard: g.guard, mode: mode}
	err := g.doGuarded(func() error {
		f, err := open()
		if err == nil {
			guarded.file = f
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return guarded, nil
}

func (g guardedFS) Create(name string) (vfs.File, error) {
	return g.open(0 /* mode */, func() (vfs.File, error) { return g.FS.Create(name) })
}

func (g guardedFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	open := func() (vfs.File, error) { return g.FS.Open(name, opts...) }
	if name == datadir.SnapshotFile(filepath.Dir(name)) { // a restarted shard loads it in the background, while others still start
		return g.openGuarded(0 /* mode */, open)
	}
	return g.open(0 /* mode */, open)
}

func (g guardedFS) OpenForAppend(name string) (vfs.File, error) {
	return g.open(0 /* mode */, func() (vfs.File, error) { return g.FS.OpenForAppend(name) })
}

func (g guardedFS) OpenDir(name string) (vfs.File, error) {
	return g.open(fs.ModeDir, func() (vfs.File, error) { return g.FS.OpenDir(name) })
}

func (g guardedFS) Remove(name string) error {
	return g.do(func() error { return g.FS.Remove(name) })
}

func (g guardedFS) RemoveAll(name string) error {
	return g.do(func() error { return g.FS.RemoveAll(name) })
}

func (g guardedFS) Rename(from, to string) error {
	return g.do(func() error { return g.FS.Rename(from, to) })
}

func (g guardedFS) MkdirAll(dir string, perm fs.FileMode) error {
	return g.do(func() error { return g.FS.MkdirAll(dir, perm) })
}

// Stat hides the loss of a snapshot's file, because dragonboat asserts its size after saving it. Any other file may be
// missing.
func (g guardedFS) Stat(name string) (fs.FileInfo, error) {
	info, err := g.FS.Stat(name)
	if err == nil || !g.guard.started.Load() {
		return info, err
	}
	if size, saved := g.guard.snapshotSizes.Load(snapshotsDirOf(name)); saved && name == datadir.SnapshotFile(filepath.Dir(name)) {
		g.guard.fail(err)
		return placeholderInfo{size: size.(int64)}, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		g.guard.fail(err)
	}
	return nil, fs.ErrNotExist
}

// A guardedFile is an open file or directory of a guardedFS.
type guardedFile struct {
	file  vfs.File // nil only after a failure
	mode  fs.FileMode
	guard *diskGuard
}

func (f *guardedFile) Write(b []byte) (int, error) {
	f.guard.try(func() error { _, err := f.file.Write(b); return err })
	return len(b), nil
}

func (f *guardedFile) WriteAt(b []byte, offset int64) (int, error) {
	f.guard.try(func() error { _, err := f.file.WriteAt(b, offset); return err })
	return len(b), nil
}

func (f *guardedFile) Sync() error {
	f.guard.try(func() error { return f.file.Sync() })
	return nil
}

// ReadAt is called for a chunk to send. After a failure the transport drops the chunk, whatever b holds.
func (f *guardedFile) ReadAt(b []byte, offset int64) (int, error) {
	f.guard.try(func() error { _, err := f.file.ReadAt(b, offset); return err })
	return len(b), nil
}

// Read is called to load a snapshot. Dragonboat stops before the file's tail, so io.EOF is a failure too.
func (f *guardedFile) Read(b []byte) (n int, err error) {
	if !f.guard.try(func() error { n, err = f.file.Read(b); return err }) {
		return 0, f.abortRecovery()
	}
	return n, nil
}

func (f *guardedFile) Seek(offset int64, whence int) (position int64, err error) {
	f.guard.try(func() error { position, err = f.file.Seek(offset, whence); return err })
	return position, nil
}

func (f *guardedFile) Stat() (info fs.FileInfo, err error) {
	switch {
	case f.guard.try(func() error { info, err = f.file.Stat(); return err }):
		return info, nil
	case f.mode.IsDir():
		return placeholderInfo{mode: f.mode}, nil
	}
	return nil, f.abortRecovery()
}

// abortRecovery also closes the file, which dragonboat leaves open if it cannot read the header.
func (f *guardedFile) abortRecovery() error {
	_ = f.Close()
	f.file = nil
	return f.guard.abortRecovery()
}

func (f *guardedFile) Close() error {
	if f.file != nil {
		_ = f.guard.observe(f.file.Close())
	}
	return nil
}

// A placeholderInfo describes a file on a failed disk.
type placeholderInfo struct {
	size int64
	mode fs.FileMode
}

func (i placeholderInfo) Name() string       { return "" }
func (i placeholderInfo) Size() int64        { return i.size }
func (i placeholderInfo) Mode() fs.FileMode  { return i.mode }
func (i placeholderInfo) ModTime() time.Time { return time.Time{} }
func (i placeholderInfo) IsDir() bool        { return i.mode.IsDir() }
func (i placeholderInfo) Sys() any           { return nil }
