package lab

import (
	"sync/atomic"

	"github.com/lni/vfs"
)

// A PowerSwitch keeps a replica's snapshot files from being removed after a simulated power loss.
//
// The engine runs on until it is closed, and may finish a snapshot whose record the log has lost. A dead process could
// not have removed the previous snapshot or the new one's flag file. The next start removes what is left over.
type PowerSwitch struct{ off atomic.Bool }

// Off makes all later removals do nothing.
func (p *PowerSwitch) Off() { p.off.Store(true) }

// Wrap turns the power on, and returns fs with its removals under the control of p.
func (p *PowerSwitch) Wrap(fs vfs.FS) vfs.FS {
	p.off.Store(false)
	return switchedFS{fs, p}
}

type switchedFS struct {
	vfs.FS
	power *PowerSwitch
}

// RemoveAll implements vfs.FS. The engine removes snapshots with it.
func (fs switchedFS) RemoveAll(name string) error {
	if fs.power.off.Load() {
		return nil
	}
	return fs.FS.RemoveAll(name)
}

// Remove implements vfs.FS. The engine removes a snapshot's flag file with it.
func (fs switchedFS) Remove(name string) error {
	if fs.power.off.Load() {
		return nil
	}
	return fs.FS.Remove(name)
}
