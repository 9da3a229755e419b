package lab

import (
	"errors"
	"os"
	"sync"
	"time"

	"github.com/lni/vfs"
)

// A Disk is an in-memory file system that keeps only synced data across a power loss: the synced content of files and
// the synced entries of directories. A test can also stall it, slow it down or break it.
//
// A broken disk does not return errors, because the engine would respond by exiting the process, which is right in
// production but useless in a test. Instead, the failing operation blocks until the disk's owner cuts the power, so its
// data is never acknowledged as durable.
type Disk struct {
	vfs.FS
	memory *vfs.MemFS // nil for a volatile disk

	mu           sync.Mutex
	changed      *sync.Cond
	stalled      bool
	undelayed    bool          // see Undelayed
	onFailure    func()        // set by Break; the first failing operation calls it in a new goroutine
	failed       bool          // whether onFailure has been called
	off          chan struct{} // closed by PowerOff
	isOff        bool
	syncDelay    time.Duration
	delayChanged chan struct{} // closed and replaced when syncDelay changes
}

var _ vfs.FS = (*Disk)(nil)

// NewDisk returns an empty disk.
func NewDisk() *Disk {
	memory := vfs.NewStrictMem()
	return newDisk(memory, memory)
}

// NewVolatileDisk returns a disk that keeps its files in fs, and never syncs them. Its owner must remove them after
// PowerOff.
func NewVolatileDisk(fs vfs.FS) *Disk { return newDisk(fs, nil) }

func newDisk(fs vfs.FS, memory *vfs.MemFS) *Disk {
	d := &Disk{FS: fs, memory: memory, off: make(chan struct{}), delayChanged: make(chan struct{})}
	d.changed = sync.NewCond(&d.mu)
	return d
}

// Stall blocks all operations that modify the disk, until Resume or PowerOff.
func (d *Disk) Stall() { d.update(func() { d.stalled = true }) }

// Resume undoes Stall.
func (d *Disk) Resume() { d.update(func() { d.stalled = false }) }

// SetSyncDelay adds a delay to each sync. It also applies to syncs in progress, measured from their start.
func (d *Disk) SetSyncDelay(delay time.Duration) {
	d.update(func() {
		d.syncDelay = delay
		close(d.delayChanged)
		d.delayChanged = make(chan struct{})
	})
}

// Undelayed calls f. Stall and SetSyncDelay do not affect the operations that begin meanwhile.
func (d *Disk) Undelayed(f func()) {
	d.update(func() { d.undelayed = true })
	defer d.update(func() { d.undelayed = false })
	f()
}

// Break makes all later modifying operations fail. The first one to fail calls onFailure.
func (d *Disk) Break(onFailure func()) { d.update(func() { d.onFailure = onFailure }) }

// Broken reports whether Break was called since the last PowerOn.
func (d *Disk) Broken() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.onFailure != nil
}

// PowerOff makes all later syncs no-ops, so unsynced data never becomes durable. It unblocks waiting operations, so
// that the disk's owner can shut down.
func (d *Disk) PowerOff() {
	d.update(func() {
		if !d.isOff {
			if d.memory != nil {
				d.memory.SetIgnoreSyncs(true)
			}
			d.isOff = true
			close(d.off)
		}
	})
}

// PowerOn restarts the disk: it clears a stall or failure and, after PowerOff, discards unsynced data. The previous
// owner must have shut down.
func (d *Disk) PowerOn() {
	d.update(func() {
		if d.isOff {
			if d.memory != nil {
				d.memory.ResetToSyncedState()
				d.memory.SetIgnoreSyncs(false)
			}
			d.isOff, d.off = false, make(chan struct{})
		}
		d.stalled, d.onFailure, d.failed = false, nil, false
	})
}

func (d *Disk) update(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
	d.changed.Broadcast()
}

// waitWritable blocks while the disk is stalled or broken, until the power is cut.
func (d *Disk) waitWritable() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for !d.isOff && (d.stalled && !d.undelayed || d.onFailure != nil) {
		if !d.stalled && !d.failed {
			d.failed = true
			go d.onFailure()
		}
		d.changed.Wait()
	}
}

// waitSyncDelay sleeps for the sync delay, or until the power is cut.
func (d *Disk) waitSyncDelay() {
	start := time.Now()
	for {
		d.mu.Lock()
		left, delayChanged, off := d.syncDelay-time.Since(start), d.delayChanged, d.off
		undelayed := d.undelayed
		d.mu.Unlock()
		if left <= 0 || undelayed {
			return
		}
		t := time.NewTimer(left)
		select {
		case <-t.C:
		case <-delayChanged:
		case <-off:
			return
		}
		t.Stop()
	}
}

func (d *Disk) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &diskFile{File: f, disk: d}, nil
}

// Create implements vfs.FS.
func (d *Disk) Create(name string) (vfs.File, error) {
	d.waitWritable()
	return d.wrap(d.FS.Create(name))
}

// Open implements vfs.FS.
func (d *Disk) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	return d.wrap(d.FS.Open(name, opts...))
}

// OpenDir implements vfs.FS.
func (d *Disk) OpenDir(name string) (vfs.File, error) { return d.wrap(d.FS.OpenDir(name)) }

// OpenForAppend implements vfs.FS.
func (d *Disk) OpenForAppend(name string) (vfs.File, error) {
	return d.wrap(d.FS.OpenForAppend(name))
}

// ReuseForWrite implements vfs.FS.
func (d *Disk) ReuseForWrite(from, to string) (vfs.File, error) {
	d.waitWritable()
	return d.wrap(d.FS.ReuseForWrite(from, to))
}

// Rename implements vfs.FS.
func (d *Disk) Rename(from, to string) error {
	d.waitWritable()
	return d.FS.Rename(from, to)
}

// Remove implements vfs.FS.
func (d *Disk) Remove(name string) error {
	d.waitWritable()
	return d.FS.Remove(name)
}

// MkdirAll implements vfs.FS. It makes the ancestors of the new directory durable, as they would be on a real machine
// before any replica ran there. The new directory's own entry is not synced.
func (d *Disk) MkdirAll(name string, perm os.FileMode) error {
	d.waitWritable()
	if d.memory == nil {
		return d.FS.MkdirAll(name, perm)
	}
	parent := d.PathDir(name)
	if err := d.FS.MkdirAll(parent, perm); err != nil {
		return err
	}
	for ancestor := parent; ancestor != d.PathDir(ancestor); {
		ancestor = d.PathDir(ancestor)
		dir, err := d.FS.OpenDir(ancestor)
		if err != nil {
			return err
		}
		if err := errors.Join(dir.Sync(), dir.Close()); err != nil {
			return err
		}
	}
	return d.FS.MkdirAll(name, perm)
}

type diskFile struct {
	vfs.File
	disk *Disk
}

func (f *diskFile) Write(b []byte) (int, error) {
	f.disk.waitWritable()
	return f.File.Write(b)
}

func (f *diskFile) WriteAt(b []byte, at int64) (int, error) {
	f.disk.waitWritable()
	return f.File.WriteAt(b, at)
}

func (f *diskFile) Sync() error {
	f.disk.waitSyncDelay()
	f.disk.waitWritable()
	if f.disk.memory == nil {
		return nil
	}
	return f.File.Sync()
}
