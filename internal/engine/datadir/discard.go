package datadir

import (
	"errors"
	"io/fs"
	"os"
)

// DiscardFirstBoot empties the directory for use under another replica ID, if this is its first boot. The caller must
// know that no message has been exchanged. A discovery state is renewed instead of deleted.
func (d *Dir) DiscardFirstBoot() error {
	// A replica that joins is bootstrapped without waiting for a peer.
	if d.identity.Epoch != 1 || d.identity.State == stateBootstrapped && !d.identity.Joined {
		return nil
	}
	if d.discoveryStateIfCurrent().Replica != 0 {
		if err := d.RenewDiskID(); err != nil {
			return err
		}
	}
	return d.discard()
}

// discard deletes the files of a first start that exchanged no message. It resets the manifest first and deletes
// it last, so that after a crash the manifest shows that the other files may be missing.
func (d *Dir) discard() error {
	d.identity.State, d.identity.Removed = stateBootstrapping, false
	if err := d.save(); err != nil {
		return err
	}
	for _, name := range []string{dragonboatDirName, peerStoreName, bootHistoryName, rejectionName, manifestName} {
		if err := errors.Join(os.RemoveAll(d.file(name)), d.syncDir(d.path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return dirError(err)
		}
	}
	d.identity = manifestFile{}
	return nil
}
