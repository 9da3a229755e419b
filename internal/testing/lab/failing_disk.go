package lab

import (
	"sync/atomic"

	"github.com/lni/vfs"
)

// A FailingDisk is a file system whose operations return an error on demand. It suits only the hosted replica of an
// instance, since any other replica would stop the process.
type FailingDisk struct {
	vfs.FS
	err     atomic.Pointer[error]
	resumed atomic.Pointer[chan struct{}] // closed when syncs no longer hang; nil if they never did
}

// NewFailingDisk returns a working disk that keeps its files in fs, such as MachineDisk.
func NewFailingDisk(fs vfs.FS) *FailingDisk {
	d := new(FailingDisk)
	d.FS = d.Wrap(fs)
	d.Repair()
	return d
}

// Wrap returns a view of fs that fails along with d.
func (d *FailingDisk) Wrap(fs vfs.FS) vfs.FS {
	return injectByOp(fs, func(op vfs.Op) error {
		if op == vfs.OpSync {
			d.AwaitSync()
		}
		return *d.err.Load()
	})
}

// Fail makes all reads and writes return err, until Repair.
func (d *FailingDisk) Fail(err error) { d.err.Store(&err) }

// Repair makes the disk work again.
func (d *FailingDisk) Repair() { d.Fail(nil) }

// HangSyncs blocks every sync until resume is called.
func (d *FailingDisk) HangSyncs() (resume func()) {
	resumed := make(chan struct{})
	d.resumed.Store(&resumed)
	return func() { close(resumed) }
}

// AwaitSync blocks for as long as a sync would.
func (d *FailingDisk) AwaitSync() {
	if resumed := d.resumed.Load(); resumed != nil {
		<-*resumed
	}
}

// InjectErrors returns a view of fs that calls inject before each operation, which fails if that returns an error.
func InjectErrors(fs vfs.FS, inject func() error) vfs.FS {
	return injectByOp(fs, func(vfs.Op) error { return inject() })
}

func injectByOp(fs vfs.FS, inject injector) vfs.FS {
	return errorFS{vfs.Wrap(fs, inject), inject}
}

type injector func(vfs.Op) error

func (f injector) MaybeError(op vfs.Op) error { return f(op) }

// An errorFS also wraps the files that vfs.ErrorFS does not, such as the log's segments.
type errorFS struct {
	vfs.FS
	inject injector
}

func (e errorFS) ReuseForWrite(from, to string) (vfs.File, error) {
	return e.wrap(e.FS.ReuseForWrite(from, to))
}

func (e errorFS) OpenForAppend(name string) (vfs.File, error) {
	return e.wrap(e.FS.OpenForAppend(name))
}

func (e errorFS) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return vfs.WrapFile(f, e.inject), nil
}
