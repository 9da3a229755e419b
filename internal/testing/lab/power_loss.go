package lab

import (
	"sync/atomic"

	"github.com/lni/vfs"
)

// A PowerSwitch keeps a replica's snapshot files from being removed after a simulated power loss.
//
// After the simulated loss the engine keeps running until it is closed, and may finish a snapshot whose record the log
// has lost. It would then remove the previous snapshot and the new one's flag file, which a dead process could not do.
// The next start cleans up the leftover files.
type PowerSwitch struct{ off atomic.Bool }

// Off turns all later removals into no-ops.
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
