package lab

import (
	"sync/atomic"
	"time"

	"github.com/lni/vfs"
)

// MachineDisk is the machine's own file system.
var MachineDisk = vfs.Default

// A SlowDisk is the machine's own file system, with syncs that can be made to take longer.
type SlowDisk struct {
	vfs.FS
	extra atomic.Int64
}

// NewSlowDisk returns a disk that is not slow yet.
func NewSlowDisk() *SlowDisk { return &SlowDisk{FS: vfs.Default} }

// Slow makes each later sync of a file take that much longer.
func (d *SlowDisk) Slow(by time.Duration) { d.extra.Store(int64(by)) }

// ReuseForWrite implements vfs.FS. The log opens all that it appends to this way.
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
	time.Sleep(time.Duration(f.disk.extra.Load()))
	return f.File.Sync()
}
