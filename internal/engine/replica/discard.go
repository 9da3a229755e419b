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
	rejected := r.failure != nil || r.removed || r.bootstrap.conflictReported
	r.mu.Unlock()
	identity := &r.dir.identity
	// Epoch counts the starts, and PeerEpochs has an entry for each peer after a successful handshake. A replica that
	// started with Options.Join (identity.Joined) leaves stateBootstrapping without waiting for a peer.
	return rejected && identity.Epoch == 1 && (identity.State == stateBootstrapping || identity.Joined) && r.peers != nil && len(r.peers.PeerEpochs()) == 0
}

// discardRejected empties the directory after a rejected first start. If the replica ID was obtained from the peers
// (discovery), the file with the discovery state is reset instead of deleted. It still records that a cluster may
// exist, so that the directory will not bootstrap a second one.
func (d *directory) discardRejected() error {
	if state := d.discoveryStateIfCurrent(); state.Replica != 0 {
		if err := d.writeDiscovery(newDiscoveryState(state.Cluster, state.Address, true /* clusterMayExist */)); err != nil {
			return err
		}
	}
	return d.discard()
}

// discard deletes the files of a first start that exchanged no message. It resets the manifest first and deletes
// it last, so that after a crash the manifest shows that the other files may be missing.
func (d *directory) discard() error {
	d.identity.State, d.identity.Removed = stateBootstrapping, false
	if err := d.save(); err != nil {
		return err
	}
	for _, name := range []string{dragonboatDirName, peerStoreName, bootHistoryName, rejectionName, manifestName} {
		if err := errors.Join(os.RemoveAll(d.file(name)), syncDir(d.path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: %w", ErrDirectory, err)
		}
	}
	d.identity = manifestFile{}
	return nil
}
