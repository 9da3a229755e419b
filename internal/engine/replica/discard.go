package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// leavesNothing reports whether this is a directory's first start, was refused, and has met no peer. Then no message has
// passed, and the directory is emptied again, so that it can be used under another id.
func (r *Replica) leavesNothing() bool {
	r.mu.Lock()
	refused := r.unwelcome || r.wiped || r.removed || r.bootstrap.told
	r.mu.Unlock()
	m := &r.dir.marker
	return refused && m.Epoch == 1 && (m.State == stateBootstrapping || m.Joined) && r.peers != nil && len(r.peers.Met()) == 0
}

// discardRefused empties the directory of a refused first start. That it has heard of a cluster stays on record.
func (d *directory) discardRefused() error {
	if f := d.discovered(); f.Replica != 0 {
		if err := d.writeDiscovery(newDiscovery(f.Cluster, f.Address, true)); err != nil {
			return err
		}
	}
	return d.discard()
}

// discard removes a first start that exchanged no message. The marker goes last, and says until then that the rest may be missing.
func (d *directory) discard() error {
	d.marker.State, d.marker.Removed = stateBootstrapping, false
	if err := d.save(); err != nil {
		return err
	}
	for _, name := range []string{engineName, bookName, startsName, refusedName, markerName} {
		if err := errors.Join(os.RemoveAll(d.file(name)), syncDir(d.path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: %w", ErrDirectory, err)
		}
	}
	d.marker = marker{}
	return nil
}
