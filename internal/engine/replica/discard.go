package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// shouldDiscardDirectory reports whether the directory should be emptied, so that it can be used under another replica
// ID. That is safe if its first start was rejected before any handshake succeeded, because no message has been
// exchanged.
func (r *Replica) shouldDiscardDirectory() bool {
	r.mu.Lock()
	rejected := r.startRejected || r.failedPermanently || r.removed || r.bootstrap.conflictReported
	r.mu.Unlock()
	m := &r.dir.identity
	return rejected && m.Epoch == 1 && (m.State == stateBootstrapping || m.Joined) && r.peers != nil && len(r.peers.PeerEpochs()) == 0
}

// discardRejected empties the directory after a rejected first start. The discovery file still records that a cluster
// exists.
func (d *directory) discardRejected() error {
	if state := d.savedDiscoveryState(); state.Replica != 0 {
		if err := d.writeDiscovery(newDiscoveryState(state.Cluster, state.Address, true)); err != nil {
			return err
		}
	}
	return d.discard()
}

// discard deletes the files of a first start that exchanged no message. It resets the marker (the file that identifies
// the directory's replica) first and deletes it last, so that after a crash the marker shows that the other files may
// be missing.
func (d *directory) discard() error {
	d.identity.State, d.identity.Removed = stateBootstrapping, false
	if err := d.save(); err != nil {
		return err
	}
	for _, name := range []string{dragonboatDirName, peerStoreName, bootHistoryName, rejectionName, identityFileName} {
		if err := errors.Join(os.RemoveAll(d.file(name)), syncDir(d.path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: %w", ErrDirectory, err)
		}
	}
	d.identity = identityFile{}
	return nil
}
