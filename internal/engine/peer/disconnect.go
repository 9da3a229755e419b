package peer

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
)

// authorized reports whether messages may be exchanged with replica, given its disk ID (the ID of its data directory).
func (t *Transport) authorized(replica uint64, diskID DiskID) bool {
	return t.cfg.Authorized == nil || t.cfg.Authorized(replica, diskID)
}

// Evict disconnects replicas that the Store lists as removed or whose ID the Raft log binds to another disk. It then
// dials each of them once more, only to tell it why: the evicted replica responds with its hello (handshake message),
// and this replica answers that with a rejection.
func (t *Transport) Evict(addresses map[uint64]string) {
	t.Disconnect(addresses)
	var wg sync.WaitGroup
	for id, addr := range addresses {
		if id != t.cfg.Self.Replica {
			wg.Go(func() { t.notifyEvicted(id, addr) })
		}
	}
	wg.Wait()
}

// notifyEvicted dials again only if this replica has closed the connection itself, as it does on gossip about a restart
// of the bound disk. Each retry thus needs a change in the Store, and its handshake is checked like any other.
func (t *Transport) notifyEvicted(replica uint64, addr string) {
	for t.ctx.Err() == nil {
		conn, err := t.Dial(t.ctx, replica, addr)
		if err == nil {
			conn.Close()
		}
		if !errors.Is(err, net.ErrClosed) {
			return
		}
	}
}

// Disconnect closes all connections to and from the given replicas.
func (t *Transport) Disconnect(replicas map[uint64]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range replicas {
		t.disconnectLocked(id, nil)
	}
}

// disconnectLocked closes the connections to and from replica, other than keepOpen. It is called after the Store has
// recorded a change that may disqualify replica, such as its removal. Connections that are still in the handshake
// recheck the Store themselves. The caller must hold t.mu.
func (t *Transport) disconnectLocked(replica uint64, keepOpen *Conn) {
	if t.cfg.OnDisconnect != nil {
		t.cfg.OnDisconnect(replica)
	}
	for _, c := range t.inbound[replica] {
		_ = c.Close()
	}
	for c := range t.outbound {
		if c.replica == replica && c != keepOpen {
			_ = c.raw.Close()
		}
	}
}

// checkOwnBinding checks whether a hello shows that the Raft log binds this replica's ID to a different disk. If so, it
// reports a fatal rejection of this replica to Config.OnRejected, and returns it. The hello's binding is ignored if it
// contradicts a binding in the local Store.
func (t *Transport) checkOwnBinding(h *hello) error {
	self := t.cfg.Self
	boundDisk, ok := h.bindings[self.Replica]
	if !ok || boundDisk == self.DiskID || !t.cfg.Store.AllowsDisk(self.Replica, boundDisk) {
		return nil
	}
	rejection := &Rejection{Code: CodeWrongOrStaleDisk, By: h.Replica, Text: fmt.Sprintf(
		"replica %d has disk ID %s, but the Raft log binds its id to disk ID %s", self.Replica, self.DiskID, boundDisk)}
	// Suggest an unused replica ID for the replacement of this replica, above all IDs that either side knows.
	rejection.NextID = t.cfg.Store.NextID(slices.AppendSeq(slices.Clone(h.removed), maps.Keys(h.bindings))...)
	t.cfg.OnRejected(rejection)
	_, _ = t.cfg.Store.Bind(self.Replica, map[uint64]DiskID{self.Replica: boundDisk}) // remember the binding for the next start
	return rejection
}

// logConflicts warns of replica IDs that were seen with two disks. The log key "here" holds the disk ID that this
// replica has recorded, and "there" the one that the peer reported.
func (t *Transport) logConflicts(conflicts []diskConflict) {
	for _, d := range conflicts {
		if t.failures.shouldLog(d.Error()) {
			t.cfg.Logger.Warn("two disk IDs under one replica id", "replica", d.replica, "here", d.ours.String(),
				"peer", d.reporter, "there", d.theirs.String(), "err", d)
		}
	}
}
