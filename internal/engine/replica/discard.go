package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// shouldDiscardDirectory reports whether this is a directory's first start, was refused, and has met no peer. Then no message has
// passed, and the directory is emptied again, so that it can be used under another id.
func (r *Replica) shouldDiscardDirectory() bool {
	r.mu.Lock()
	rejected := r.startRejected || r.wiped || r.removed || r.bootstrap.conflictReported
	r.mu.Unlock()
	m := &r.dir.marker
	return rejected && m.Epoch == 1 && (m.State == stateBootstrapping || m.Joined) && r.peers != nil && len(r.peers.Met()) == 0
}

// discardRejected empties the directory of a refused first start. That it has heard of a cluster stays on record.
func (d *directory) discardRejected() error {
	if f := d.matchingDiscovery(); f.Replica != 0 {
		if err := d.writeDiscovery(newDiscoveryState(f.Cluster, f.Address, true)); err != nil {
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
	for _, name := range []string{engineName, peerStoreName, bootHistoryName, rejectionName, markerName} {
		if err := errors.Join(os.RemoveAll(d.file(name)), syncDir(d.path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: %w", ErrDirectory, err)
		}
	}
	d.marker = marker{}
	return nil
}
