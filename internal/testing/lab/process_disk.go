package lab

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/lni/vfs"
)

// A ProcessDisk is the access of one process to its disk. Syncs can be slow, and a kill ends the access for good. It
// suits only the hosted replica of an instance, as a FailingDisk does.
type ProcessDisk struct {
	vfs.FS
	disk      *FailingDisk
	syncDelay func() time.Duration
	undelayed atomic.Bool
	killed    chan struct{}
	stopped   chan struct{} // closed a moment after killed
}

var errKilled = errors.New("the process was killed")

// NewProcessDisk returns the access of a running process. Each sync takes as long as syncDelay says.
func NewProcessDisk(disk *FailingDisk, syncDelay func() time.Duration) *ProcessDisk {
	d := &ProcessDisk{disk: disk, syncDelay: syncDelay, killed: make(chan struct{}), stopped: make(chan struct{})}
	d.FS = d.guard(disk)
	return d
}

// Wrap returns the process's view of other files on the same disk.
func (d *ProcessDisk) Wrap(fs vfs.FS) vfs.FS { return d.guard(d.disk.Wrap(fs)) }

func (d *ProcessDisk) guard(fs vfs.FS) vfs.FS {
	return injectByOp(fs, func(op vfs.Op) error {
		if op == vfs.OpSync {
			return d.AwaitSyncs(1)
		}
		return d.err()
	})
}

// AwaitSyncs takes as long as n syncs do. It fails if the process is killed before they end.
func (d *ProcessDisk) AwaitSyncs(n int) error {
	if delay := d.syncDelay(); delay > 0 && !d.undelayed.Load() {
		select {
		case <-time.After(time.Duration(n) * delay):
		case <-d.killed:
		}
	}
	return d.err()
}

// Undelayed calls f, during which no operation waits. Dragonboat starts under a mutex, whose waiters would stop the clock
// of a synctest bubble.
func (d *ProcessDisk) Undelayed(f func()) {
	d.undelayed.Store(true)
	defer d.undelayed.Store(false)
	f()
}

// Kill makes all later operations fail. The caller must close the node at once, in the same synctest bubble. Until then
// the operations wait, since a node that still ran would record the failure of its disk.
func (d *ProcessDisk) Kill() {
	close(d.killed)
	time.AfterFunc(2*time.Nanosecond, func() { close(d.stopped) })
}

func (d *ProcessDisk) err() error {
	select {
	case <-d.killed:
	default:
		return nil
	}
	if !d.undelayed.Load() {
		<-d.stopped
	}
	return errKilled
}
