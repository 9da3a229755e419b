package lab

import (
	"math"
	"sync/atomic"
	"syscall"

	"github.com/lni/vfs"
)

// A FillingDisk runs out of space after a given number of operations. Like a FailingDisk, it suits only the hosted
// replica of an instance.
type FillingDisk struct{ operationsLeft atomic.Int64 }

// NewFillingDisk returns a disk with unlimited space.
func NewFillingDisk() *FillingDisk {
	d := new(FillingDisk)
	d.Free()
	return d
}

// Wrap returns a view of fs whose operations count, including the reads.
func (d *FillingDisk) Wrap(fs vfs.FS) vfs.FS {
	return InjectErrors(fs, func() error {
		if d.operationsLeft.Add(-1) < 0 {
			return syscall.ENOSPC
		}
		return nil
	})
}

// FillAfter makes every operation fail after so many more have succeeded.
func (d *FillingDisk) FillAfter(operations int64) { d.operationsLeft.Store(operations) }

// Free undoes FillAfter, and reports whether an operation has failed since.
func (d *FillingDisk) Free() (wasFull bool) { return d.operationsLeft.Swap(math.MaxInt64) < 0 }
