package lab

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"slices"
	"sync"
	"syscall"

	"github.com/lni/vfs"
)

// A CachedDisk puts a page cache like that of Linux in front of the files of a log. The files always have what a
// process would read. The disk remembers what is not durable yet, and can lose it by changing the files back.
//
// It follows the calls by which the log writes: ReuseForWrite, WriteAt and Rename. A sync of any file makes all renames
// durable, as a journal does. The creation and the removal of a file are durable at once.
type CachedDisk struct {
	vfs.FS

	mu      sync.Mutex
	inodes  map[string]*inode // by name
	renames []rename          // those that are not durable, oldest first
}

// An inode is a file that was opened for writing.
type inode struct {
	dirty    []undo // writes that are not durable yet, oldest first
	failed   []undo // writes that never will be
	hasError bool   // a writeback has failed, and no sync has reported that
}

// An undo has the bytes that a write has replaced.
type undo struct {
	offset int64
	former []byte
}

type rename struct{ from, to string }

// NewCachedDisk returns a disk that keeps its files in fs, and never syncs them there.
func NewCachedDisk(fs vfs.FS) *CachedDisk {
	return &CachedDisk{FS: fs, inodes: make(map[string]*inode)}
}

// FailWriteback makes the writeback of all unsynced writes fail. They stay readable until Evict. The next sync of each
// affected file returns EIO, and later syncs succeed.
func (d *CachedDisk) FailWriteback() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, n := range d.inodes {
		n.hasError = n.hasError || len(n.dirty) > 0
		n.failed = append(n.failed, n.dirty...)
		n.dirty = nil
	}
}

// ForgetErrors drops the errors that no sync has reported, as Linux may do once the files are closed.
func (d *CachedDisk) ForgetErrors() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, n := range d.inodes {
		n.hasError = false
	}
}

// Evict loses the writes whose writeback has failed.
func (d *CachedDisk) Evict() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	var failures error
	for name, n := range d.inodes {
		failures = errors.Join(failures, d.revert(name, n.failed))
		n.failed = nil
	}
	return failures
}

// LosePower loses the failed writes, and the unsynced writes and renames except those for which survives returns true. No
// rename survives without the earlier ones. The disk's owner must have stopped.
func (d *CachedDisk) LosePower(survives func() bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	var failures error
	for name, n := range d.inodes {
		lost := slices.DeleteFunc(n.dirty, func(undo) bool { return survives() })
		failures = errors.Join(failures, d.revert(name, slices.Concat(n.failed, lost)))
	}
	for _, r := range slices.Backward(d.renames) {
		if survives() {
			break
		}
		if err := d.FS.Rename(r.to, r.from); !errors.Is(err, fs.ErrNotExist) {
			failures = errors.Join(failures, err)
		}
	}
	clear(d.inodes)
	d.renames = nil
	return failures
}

// revert undoes writes to a file, unless the file was removed.
func (d *CachedDisk) revert(name string, writes []undo) error {
	if _, err := d.Stat(name); len(writes) == 0 || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	f, err := d.FS.ReuseForWrite(name, name)
	if err != nil {
		return err
	}
	for _, w := range slices.Backward(writes) {
		if _, err := f.WriteAt(w.former, w.offset); err != nil {
			return errors.Join(err, f.Close())
		}
	}
	return f.Close()
}

// Rename implements vfs.FS.
func (d *CachedDisk) Rename(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.FS.Rename(from, to); err != nil {
		return err
	}
	d.renames = append(d.renames, rename{from, to})
	if n := d.inodes[from]; n != nil {
		delete(d.inodes, from)
		d.inodes[to] = n
	}
	return nil
}

// ReuseForWrite implements vfs.FS.
func (d *CachedDisk) ReuseForWrite(from, to string) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f, err := d.FS.ReuseForWrite(from, to)
	if err != nil {
		return nil, err
	}
	d.inodes[to] = new(inode)
	return cachedFile{f, d, d.inodes[to]}, nil
}

// Open implements vfs.FS.
func (d *CachedDisk) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f, err := d.FS.Open(name, opts...)
	if err != nil {
		return nil, err
	}
	if d.inodes[name] == nil {
		d.inodes[name] = new(inode)
	}
	return cachedFile{f, d, d.inodes[name]}, nil
}

// OpenDir implements vfs.FS.
func (d *CachedDisk) OpenDir(name string) (vfs.File, error) {
	f, err := d.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return cachedFile{f, d, new(inode)}, nil
}

type cachedFile struct {
	vfs.File
	disk  *CachedDisk
	inode *inode
}

func (f cachedFile) WriteAt(b []byte, offset int64) (int, error) {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	former := make([]byte, len(b)) // zeroes beyond the end of the file
	if _, err := f.ReadAt(former, offset); err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	// The log extends a file with zeroes. Undoing those would also undo the later writes that have replaced them.
	changed := max(len(bytes.TrimRight(b, "\x00")), len(bytes.TrimRight(former, "\x00")))
	f.inode.dirty = append(f.inode.dirty, undo{offset, slices.Clone(former[:changed])})
	return f.File.WriteAt(b, offset)
}

func (f cachedFile) Sync() error {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	f.disk.renames = nil
	f.inode.dirty = nil
	if f.inode.hasError {
		f.inode.hasError = false
		return syscall.EIO
	}
	return nil
}
