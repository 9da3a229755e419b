package datadir

import (
	"os"

	"github.com/quorumlock/quorumlock/internal/engine/peer"
)

// A directory is buffered if its log is. Its other files then need no fsync either, because the log opens only while no
// rename can have been undone. See "The files beside a buffered log" in docs/design/storage.md.

// AllowBuffering buffers a new directory if cacheID names its page cache. Any other directory keeps the mode of its log.
// Call it between CheckEngine and Boot. The result is the value for raftlog.Factory.CacheID.
func (d *Dir) AllowBuffering(cacheID func() string) (logCacheID func() string) {
	if d.identity.State != stateBootstrapping {
		return cacheID
	}
	// The log must get the ID from before the first write, or it would not notice that such a write was undone.
	id := cacheID()
	d.isBuffered = id != ""
	return func() string { return id }
}

// IsBuffered reports whether the directory's files are written without an fsync.
func (d *Dir) IsBuffered() bool { return d.isBuffered }

// replaceFile atomically replaces a file of the directory.
func (d *Dir) replaceFile(path string, data []byte) error {
	if d.isBuffered {
		return peer.ReplaceBuffered(path, data)
	}
	return peer.ReplaceFile(path, data)
}

// syncDir makes the entries of dir durable, unless the directory is buffered.
func (d *Dir) syncDir(dir string) error {
	if d.isBuffered {
		return nil
	}
	return syncDir(dir)
}

// openPeerStore opens the peer store. At the first start, it creates the store if that is missing.
func (d *Dir) openPeerStore() (*peer.Store, error) {
	path := d.file(peerStoreName)
	_, err := os.Stat(path)
	isNew := d.identity.State == stateBootstrapping && os.IsNotExist(err)
	switch {
	case isNew && d.isBuffered:
		return peer.CreateBufferedStore(path)
	case isNew:
		return peer.CreateStore(path)
	}
	store, err := peer.OpenStore(path)
	if err != nil {
		return nil, err
	}
	store.IsBuffered = d.isBuffered
	return store, nil
}
