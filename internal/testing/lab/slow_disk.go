package lab

import (
	"sync/atomic"
	"time"

	"github.com/lni/vfs"

	"github.com/quorumlock/quorumlock/internal/engine/osdisk"
)

// MachineDisk is the operating system's file system. Unlike with osdisk.FS, a wrapper sees every rename.
var MachineDisk = vfs.Default

// A SlowDisk is the operating system's file system with an adjustable sync delay.
type SlowDisk struct {
	vfs.FS
	syncDelay atomic.Int64
}

// NewSlowDisk returns a disk with no sync delay.
func NewSlowDisk() *SlowDisk { return &SlowDisk{FS: osdisk.FS} }

// SetSyncDelay adds a delay to each later file sync.
func (d *SlowDisk) SetSyncDelay(delay time.Duration) { d.syncDelay.Store(int64(delay)) }

// ReuseForWrite implements vfs.FS. The log uses it to open every file that it appends to.
func (d *SlowDisk) ReuseForWrite(from, to string) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(from, to)
	if err != nil {
		return nil, err
	}
	return slowFile{f, d}, nil
}

type slowFile struct {
	vfs.File
	disk *SlowDisk
}

func (f slowFile) Sync() error {
	time.Sleep(time.Duration(f.disk.syncDelay.Load()))
	return f.File.Sync()
}
